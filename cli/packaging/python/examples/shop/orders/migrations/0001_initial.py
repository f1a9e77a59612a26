from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True
    dependencies = (("auth", "0012_alter_user_first_name_max_length"),)
    operations = (
        migrations.CreateModel(
            "Product",
            [
                ("id", models.BigAutoField(primary_key=True)),
                ("name", models.CharField(max_length=100, unique=True)),
                ("stock", models.PositiveIntegerField()),
            ],
        ),
        migrations.CreateModel(
            "Order",
            [
                ("id", models.BigAutoField(primary_key=True)),
                ("customer", models.ForeignKey("auth.User", on_delete=models.CASCADE)),
                ("product", models.ForeignKey("orders.Product", on_delete=models.PROTECT)),
            ],
        ),
        migrations.RunSQL("INSERT INTO orders_product (name, stock) VALUES ('lamp', 3)"),
    )
