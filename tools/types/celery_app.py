"""Celery with its own Redis transport, connected to one node."""

import os

from celery import Celery

from once import PORT

app = Celery(broker=f"redis://{os.environ['HOSTS'].split()[0]}:{PORT}/0")
app.conf.task_default_queue = KEY = "{jobs}"
# Remote control needs Pub/Sub, and restoring unacknowledged messages needs a script. A transaction's keys share a slot.
app.conf.worker_enable_remote_control = False
app.conf.broker_transport_options = {"ack_emulation": False}

WORKER = ["celery", "-A", __name__, "worker", "--pool=solo", "--without-gossip", "--without-mingle",
          "--without-heartbeat"]
# Without ONCE, a reply that dies with the worker's own node takes its job along.
VICTIMS = [1, 2]


@app.task
def job(number):
    with open(os.environ["DONE"], "a") as done:
        print(number, file=done)


enqueue = job.delay
