from django.http import JsonResponse
from django.urls import path
from django.views.decorators.http import require_POST
from kombu.exceptions import OperationalError

from shop import tasks
from shop.models import Order


@require_POST
def checkout(request, reference):
    """Place an order. The customer repeats the request until it is shipped, since the broker can lose a task."""
    order, _ = Order.objects.get_or_create(reference=reference)
    if not order.is_shipped:
        try:
            tasks.ship.delay(order.id)
        except OperationalError:
            return JsonResponse({"shipped": False}, status=503)
    return JsonResponse({"shipped": order.is_shipped})


urlpatterns = [path("orders/<reference>", checkout)]
