"""Migrates the database and creates the administrator."""
from os import environ

import django
from django.contrib.auth import get_user_model
from django.core.management import call_command

django.setup()
call_command("migrate")
users = get_user_model().objects
if not users.exists():
    users.create_superuser("admin", "admin@shop.test", environ["ADMIN_PASSWORD"])
