"""Celery with broker and results behind `sentinel://`, and a worker process."""

import os
import subprocess
import sys
from pathlib import Path

from attempts import PASSWORD, SENTINELS, repeat
from celery import Celery

LOGIN = f":{PASSWORD}@" if PASSWORD else ""
URLS = ";".join(f"sentinel://{LOGIN}{host}:{port}/1" for host, port in SENTINELS)
app = Celery("check", broker=URLS, backend=URLS)
app.conf.broker_transport_options = app.conf.result_backend_transport_options = {"master_name": "mymaster"}
# The worker would exit if a partition left one of its commands with UNCERTAIN. It must survive kills as it comes.
if "PARTITIONED" in os.environ:
    app.conf.broker_channel_error_retry = True


@app.task(name="square")
def square(factor):
    return factor * factor


def one_round():
    assert square.delay(7).get(1) == 49


if __name__ == "__main__":
    # `setpriv` ends the worker when this program is killed.
    subprocess.Popen(["setpriv", "--pdeathsig", "KILL", sys.executable, "-m", "celery", "-A", Path(__file__).stem,
                      "worker", "--pool=solo"], cwd=Path(__file__).parent, stdout=sys.stderr)
    repeat(one_round)
