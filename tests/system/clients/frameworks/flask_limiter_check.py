"""Flask-Limiter, whose three strategies are scripts: each lets exactly the limit through."""

from flask import Flask, request
from flask_limiter import Limiter

from rounds import URL, expect, repeat


def client_of(strategy):
    app = Flask(strategy)
    app.config["PROPAGATE_EXCEPTIONS"] = True
    Limiter(lambda: request.args["user"], app=app, default_limits=["5 per day"], storage_uri=URL, strategy=strategy,
            key_prefix=strategy, headers_enabled=True)
    app.add_url_rule("/", "index", lambda: "hello")
    return app.test_client()


clients = [client_of(it) for it in ("fixed-window", "moving-window", "sliding-window-counter")]


def one_round(number):
    for client in clients:
        answers = [client.get(f"/?user={number}") for _ in range(7)]
        expect([(it.status_code, int(it.headers["X-RateLimit-Remaining"])) for it in answers],
               [(200, left) for left in (4, 3, 2, 1, 0)] + [(429, 0)] * 2)


repeat(one_round)
