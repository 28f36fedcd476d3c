"""Celery with a prefix that gives its keys one slot, connected to one node."""

import os

from celery import Celery

from once import PORT

app = Celery(broker=f"redis://{os.environ['HOSTS'].split()[0]}:{PORT}/0")
app.conf.broker_transport_options = {"global_keyprefix": "{jobs}"}
KEY = "{jobs}" + app.conf.task_default_queue

WORKER = ["celery", "-A", __name__, "worker", "--pool=solo"]
# Without ONCE, a reply that dies with the worker's own node takes its job along.
VICTIMS = [2, 3]


@app.task
def job(number):
    with open(os.environ["DONE"], "a") as done:
        print(number, file=done)


enqueue = job.delay
