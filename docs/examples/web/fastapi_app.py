"""A FastAPI service with a cached page, write-through products and login state in the cache.

    DYNACACHE_SERVER=127.0.0.1:7400 uvicorn fastapi_app:app

It uses shop.db in the current directory, or PostgreSQL if DATABASE_URL is set.
"""

import contextlib
import html
import os
import secrets
import time
from typing import Annotated

from fastapi import Body, Cookie, Depends, FastAPI, HTTPException, Response
from fastapi.responses import HTMLResponse

import dynacache
from dynacache.contrib.sqlite import SQLiteStore

if "DATABASE_URL" in os.environ:
    from dynacache.contrib.postgres import PostgresStore

    store = PostgresStore(os.environ["DATABASE_URL"], "products")
else:
    store = SQLiteStore("shop.db", "products")

cache = dynacache.connect(os.environ.get("DYNACACHE_SERVER", "127.0.0.1:7400"), lazy=True)
products = cache.backed_by(store, prefix="product:", ttl=600, negative_ttl=5)


@contextlib.asynccontextmanager
async def lifespan(app):
    with store:
        async with cache:
            yield


app = FastAPI(lifespan=lifespan)


@app.get("/products/{number}", response_class=HTMLResponse)
@cache.cached(ttl=600, stale_while_revalidate=60)
async def product_page(number: int):
    name = await products.get(number)
    if name is None:
        raise HTTPException(404)
    return f"<h1>{html.escape(name)}</h1><p>Rendered at {time.time()}</p>"


async def logged_in(session: Annotated[str, Cookie(max_length=64)] = ""):
    if not await cache.exists(f"session:{session}", level="quorum"):
        raise HTTPException(401)
    return session


@app.put("/products/{number}", dependencies=[Depends(logged_in)])
async def rename(number: int, name: Annotated[str, Body(embed=True)]):
    await products.set(number, name)
    await product_page.invalidate(number)


@app.post("/login")
async def login(password: Annotated[str, Body(embed=True)], response: Response):
    expected = os.environ.get("SHOP_PASSWORD")
    if not expected or not secrets.compare_digest(password.encode(), expected.encode()):
        raise HTTPException(401)
    session = secrets.token_urlsafe()
    await cache.set(f"session:{session}", "admin", ttl=1800, sliding=True)
    response.set_cookie("session", session, httponly=True)


@app.post("/logout")
async def logout(session: Annotated[str, Depends(logged_in)]):
    await cache.delete(f"session:{session}")
