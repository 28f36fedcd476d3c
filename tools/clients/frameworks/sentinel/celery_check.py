"""Celery with broker and results behind `sentinel://`, and a worker process."""

import subprocess
import sys
from pathlib import Path

from attempts import SENTINELS, repeat
from celery import Celery

URLS = ";".join(f"sentinel://{host}:{port}/1" for host, port in SENTINELS)
app = Celery("check", broker=URLS, backend=URLS)
app.conf.broker_transport_options = app.conf.result_backend_transport_options = {"master_name": "mymaster"}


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
