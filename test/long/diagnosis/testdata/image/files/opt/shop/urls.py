from os import environ

from django.conf import settings
from django.contrib import admin
from django.contrib.auth.models import User
from django.contrib.staticfiles.views import serve
from django.http import HttpResponse
from django.urls import path


def home(request):
    return HttpResponse(f"<h1>Shop</h1><p>{User.objects.count()} members</p>")


def export(request):
    """Builds a CSV of sample orders in memory."""
    rows = [f"{n},{'item ' * 200}\n" for n in range(int(request.GET["days"]) * 1000)]
    return HttpResponse("".join(rows), content_type="text/csv")


urlpatterns = [
    path("", home),
    path("healthz", lambda request: HttpResponse("ok")),
    path("orders/export", export),
    path("admin/", admin.site.urls),
]
if settings.DEBUG or environ.get("SERVE_STATIC") == "true":
    urlpatterns.append(path("static/<path:path>", serve, {"insecure": True}))
