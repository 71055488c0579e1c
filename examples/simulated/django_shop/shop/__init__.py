"""A shop: Django takes the orders, and a Celery worker ships them."""
