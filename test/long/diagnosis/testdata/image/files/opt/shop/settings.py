"""Settings of a small Django site, configured by environment variables."""
import secrets
from os import environ

SECRET_KEY = environ.get("SECRET_KEY") or secrets.token_hex(32)
DEBUG = environ.get("DEBUG") == "true"
ALLOWED_HOSTS = ["*"]
ROOT_URLCONF = "urls"
STATIC_URL = "/static/"
TIME_ZONE = "UTC"
INSTALLED_APPS = [
    "django.contrib." + name for name in ("admin", "auth", "contenttypes", "sessions", "messages", "staticfiles")
] + environ.get("EXTRA_APPS", "").split()
SITE_ID = 1
SECURE_PROXY_SSL_HEADER = ("HTTP_X_FORWARDED_PROTO", "https")
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
TEMPLATES = [{
    "BACKEND": "django.template.backends.django.DjangoTemplates",
    "APP_DIRS": True,
    "OPTIONS": {"context_processors": [
        "django.template.context_processors.request",
        "django.contrib.auth.context_processors.auth",
        "django.contrib.messages.context_processors.messages",
    ]},
}]
if "DB_HOST" in environ:
    DATABASES = {"default": {
        "ENGINE": "django.db.backends.postgresql",
        "CONN_MAX_AGE": int(environ.get("CONN_MAX_AGE", 0)),
        **{key: environ["DB_" + key] for key in ("HOST", "NAME", "USER", "PASSWORD")},
    }}
else:
    DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "/data/shop.db"}}
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["console"], "level": "WARNING"},
}
