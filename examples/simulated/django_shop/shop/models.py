from django.db import models


class Order(models.Model):
    reference = models.CharField(max_length=40, unique=True)
    is_shipped = models.BooleanField(default=False)


class Parcel(models.Model):
    order = models.ForeignKey(Order, on_delete=models.PROTECT)
