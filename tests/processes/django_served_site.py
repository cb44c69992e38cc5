"""A site with django-tenants and no database, which `test_django_sites` runs under real web servers."""

import asyncio
import hashlib
import os

import django
from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.cache import cache, caches
from django.core.exceptions import SynchronousOnlyOperation
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpResponse
from django.urls import path


def hashed(key, prefix, version):
    return hashlib.sha256(key.encode()).hexdigest()


def tenant_middleware(get_response):
    def respond(request):
        connection.set_schema(request.GET["tenant"])
        return get_response(request)

    return respond


backend = {"BACKEND": "dynacache.contrib.django.DynacacheCache", "LOCATION": os.environ["CACHE_URL"]}
settings.configure(
    ALLOWED_HOSTS=["*"],
    CACHES={
        "default": backend | {"KEY_FUNCTION": "django_tenants.cache.make_key"},
        "hashed": backend | {"KEY_FUNCTION": hashed, "OPTIONS": {"PURE_KEY_FUNCTION": True}},
    },
    DATABASES={"default": {"ENGINE": "django_tenants.postgresql_backend", "HOST": os.getcwd(), "NAME": "unused"}},
    INSTALLED_APPS=["django.contrib.contenttypes"],
    MIDDLEWARE=[f"{__name__}.tenant_middleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="unused",
)
django.setup()


def echo(row):
    return row


async def echo_later(row):
    return row


OPTIONS = {"ttl": "1h", "ignore": "row", "timeout": 60}
plain = cache.cached(**OPTIONS)(echo)
awaited = cache.cached(**OPTIONS)(echo_later)
shared = caches["hashed"].cached(**OPTIONS)(echo_later)


async def in_loop(request):
    return HttpResponse(plain(request.GET["row"]))


async def in_thread(request):
    return HttpResponse(await sync_to_async(plain)(request.GET["row"]))


async def invalidate_in_loop(request):
    try:
        plain.invalidate()
    except SynchronousOnlyOperation:
        return HttpResponse("refused")
    return HttpResponse()


async def invalidate_in_thread(request):
    await sync_to_async(plain.invalidate)()
    return HttpResponse()


def own_loop(request):
    return HttpResponse(asyncio.run(awaited(request.GET["row"])))


def pure(request):
    return HttpResponse(asyncio.run(shared(request.GET["row"])))


VIEWS = [in_loop, in_thread, invalidate_in_loop, invalidate_in_thread, own_loop, pure]
urlpatterns = [path(view.__name__, view) for view in VIEWS]
asgi = get_asgi_application()
wsgi = get_wsgi_application()
