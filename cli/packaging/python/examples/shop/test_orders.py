from concurrent.futures import ThreadPoolExecutor

import pytest
from django.contrib.auth.models import User
from django.db import connection
from django.test import TestCase

from orders.models import Order, Product, buy


@pytest.mark.parametrize("repetition", range(4))
def test_each_test_commits_to_its_own_copy(meridian_db, repetition):
    assert buy(User.objects.create(username="buyer"), "lamp")
    assert meridian_db.execute("SELECT stock FROM orders_product") == [{"stock": 2}]
    assert Order.objects.get().id == 1


def test_concurrent_buyers_do_not_oversell(meridian_db):
    def customer(number):
        try:
            return buy(User.objects.create(username=f"buyer{number}"), "lamp")
        finally:
            connection.close()

    with ThreadPoolExecutor(6) as pool:
        assert sum(pool.map(customer, range(6))) == 3
    assert Product.objects.get().stock == 0


@pytest.mark.django_db
@pytest.mark.parametrize("repetition", range(3))
def test_marked_tests_are_rolled_back(repetition):
    assert buy(User.objects.create(username="buyer"), "lamp")
    assert Product.objects.get().stock == 2


@pytest.mark.django_db(transaction=True)
def test_a_transactional_test_leaves_the_template_alone(meridian_template):
    Product.objects.all().delete()
    assert meridian_template.execute("SELECT name FROM orders_product") == [{"name": "lamp"}]


class ServerTest(TestCase):
    def test_the_server_is_meridian(self):
        with connection.cursor() as cursor:
            cursor.execute("SELECT version()")
            self.assertIn("Meridian", cursor.fetchone()[0])
