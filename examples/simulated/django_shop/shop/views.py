from django.http import HttpResponse
from django.urls import path
from django.views.decorators.http import require_POST

from shop import tasks
from shop.models import Order


@require_POST
def checkout(request, reference):
    """Place an order. The broker can lose a task, so the customer repeats the request until the status is 200."""
    order, _ = Order.objects.get_or_create(reference=reference)
    if order.is_shipped:
        return HttpResponse("shipped")
    tasks.ship.delay(order.id)
    return HttpResponse("accepted", status=202)


urlpatterns = [path("orders/<reference>", checkout)]
