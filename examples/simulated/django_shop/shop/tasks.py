from celery import Celery
from django.db import transaction

from shop.models import Order, Parcel

app = Celery("shop")
app.config_from_object("django.conf:settings", namespace="CELERY")


@app.task
def ship(order_id):
    """Send a parcel. The bug: after a lost reply or a delay, the task is published again, and runs twice."""
    with transaction.atomic():
        Order.objects.filter(id=order_id).update(is_shipped=True)
        Parcel.objects.create(order_id=order_id)


@app.task
def ship_once(order_id):
    """Send a parcel only if this task is the one that marks the order as shipped."""
    with transaction.atomic():
        if Order.objects.filter(id=order_id, is_shipped=False).update(is_shipped=True):
            Parcel.objects.create(order_id=order_id)
