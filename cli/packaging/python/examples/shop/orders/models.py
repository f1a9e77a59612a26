from django.contrib.auth.models import User
from django.db import models, transaction


class Product(models.Model):
    name = models.CharField(max_length=100, unique=True)
    stock = models.PositiveIntegerField()


class Order(models.Model):
    customer = models.ForeignKey(User, on_delete=models.CASCADE)
    product = models.ForeignKey(Product, on_delete=models.PROTECT)


def buy(customer: User, name: str) -> bool:
    """Orders one item, unless the product is sold out."""
    with transaction.atomic():
        product = Product.objects.select_for_update().get(name=name)
        if product.stock == 0:
            return False
        product.stock -= 1
        product.save()
        Order.objects.create(customer=customer, product=product)
        return True
