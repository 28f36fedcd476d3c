"""The status page in a real Chromium."""

import contextlib

from lab import PATIENCE_S, check, program, wait_for
from testbed import Cluster

MARKUP = "<img/src/onerror=alert(1)>"
# Chromium calls its vendor for updates and statistics unless it is told not to, and no name needs to resolve.
OFFLINE = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic",
           "--disable-gpu", "--no-first-run", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*"]


@contextlib.contextmanager
def open_tab():
    # Imported here, so that the checks without a browser do not need it.
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        with contextlib.closing(playwright.chromium.launch(executable_path=program("chromium"), args=OFFLINE)) as browser:
            tab = browser.new_page(viewport={"width": 1280, "height": 900})
            tab.set_default_timeout(PATIENCE_S * 1000)
            yield tab


def shows(tab, selector, text=""):
    """Waits for an element with this text, and returns all its text."""
    return tab.locator(selector, has_text=text).first.inner_text()


def check_page(options):
    """Takes the status page through its states in Chromium."""
    with Cluster(options.sunstar, smp=2, groups=6) as cluster, open_tab() as tab:
        def look(name):
            check(tab.evaluate("document.documentElement.scrollWidth <= innerWidth"), f"{name}: the page is too wide")
            if options.screenshots:
                tab.screenshot(path=options.screenshots / f"{name}.png", full_page=True)

        errors, requests, home = [], set(), f"http://{cluster[1].admin}/"
        tab.on("pageerror", lambda error: errors.append(error))
        tab.on("request", lambda request: requests.add(request.url))
        cluster.start()
        cluster.load("--rate 200 --workload mixed --keys 2000")
        wait_for("some history", lambda: sum(bool(rates) for _, rates in cluster[1].json("/overview")["history"]) > 3)
        tab.goto(home)
        check_healthy(tab, look)
        check_keyboard(tab)
        check_made_up(tab, look, cluster[1].json("/overview"))
        check_failures(tab, look, cluster)
        check(requests == {home, f"{home}overview"}, requests)
        check_usage(tab, look, cluster)
        check_lanes(tab, look, cluster)
        check(not errors, errors)
    print("the page works")


def check_healthy(tab, look):
    check(tab.locator("figure path").first.get_attribute("d").count("L") >= 3, "history from before the page opened")
    shows(tab, "#verdict", "Healthy")
    shows(tab, "#summary", "3 of 3 nodes up, 6 of 6 groups")
    check(tab.locator(".cores span").count() == 6, "every core of every node")
    backgrounds = set()
    for scheme in ("dark", "light"):
        tab.emulate_media(color_scheme=scheme)
        backgrounds.add(tab.evaluate("getComputedStyle(document.body).backgroundColor"))
        look(f"healthy-{scheme}")
    check(len(backgrounds) == 2, "dark mode has its own colours")


def check_keyboard(tab):
    tab.keyboard.press("Tab")
    tab.keyboard.press("Enter")
    wait_for("the page pauses", lambda: tab.title().startswith("Paused"))
    for key in ("Space", "Tab", "Tab", *"16383"):
        tab.keyboard.press(key)
    check(tab.locator("#groups th").all_inner_texts() == ["g6"], "the filter finds a slot's group")
    wait_for("the page resumes", lambda: not tab.title().startswith("Paused"))
    check(tab.evaluate("document.activeElement.id") == "filter", "a refresh keeps the focus")
    tab.keyboard.press("Escape")


def check_made_up(tab, look, overview):
    """The largest cluster, with markup in every text. No real one fits on a test machine."""
    node, group = overview["nodes"][0], overview["groups"][1]
    cores = [node["load"]["cores"][0] | {"busy_percent": core * 100 // 15} for core in range(16)]
    load = node["load"] | {"cores": cores, "version": MARKUP, "redis_listeners": [{"address": MARKUP, "forward": True}]}
    problem = dict.fromkeys(("rule", "message", "remedy"), MARKUP * 8) | {"severity": "notice", "nodes": [*range(1, 257)]}
    overview |= {
        "cluster": MARKUP,
        "nodes": [node | {"node": it + 1, "address": MARKUP, "load": load} for it in range(256)],
        "groups": [group | {"group": it + 1, "name": f"g{it + 1}"} for it in range(4096)],
        "slots": [[4 * it, 4 * it + 3, it + 1] for it in range(4096)],
        "events": [overview["events"][0] | {"text": f"`{MARKUP}`"}],
        "problems": [problem],
        "causes": [problem],
    }
    tab.route("**/overview", lambda route: route.fulfill(json=overview))
    for selector in ("#identity", "#nodes", "#events", "#problems"):
        shows(tab, selector, MARKUP)
    shows(tab, "#nodes", f"{MARKUP} plain")
    shows(tab, "#groups-note", "200 of 4,096")
    check(tab.locator("img").count() == 0, "markup stays text")
    look("large")
    tab.unroute("**/overview")


def check_failures(tab, look, cluster):
    cluster.ctl("group set g3 n2,n3")
    cluster[3].kill()
    shows(tab, "#verdict", "Critical")
    # Before that is known, a change may be passed to n3, and its outcome stays unknown.
    shows(tab, "#problems", "n3 is down")
    cluster.ctl("move 1000-1999 --to g3 --force")
    shows(tab, "#problems", "g3 has no leader")
    cluster.ctl("move 6000-6999 --to g1")
    shows(tab, "#moves", "1000–1999 to g3; 6000–6999 to g1")
    shows(tab, "#groups tr:first-child", "n3 down")
    shows(tab, "#summary", "keys are not served (g3)")
    check(tab.locator("#slots .unserved").get_attribute("d"), "the slots of g3 are marked")
    look("critical")
    tab.set_viewport_size({"width": 340, "height": 700})
    tab.emulate_media(color_scheme="dark")
    look("critical-narrow")
    tab.set_viewport_size({"width": 800, "height": 700})
    cluster[1].kill()
    shows(tab, "#verdict", "No answer")
    look("no-answer")
    cluster[1].start()
    cluster[3].start()
    shows(tab, "#verdict", "Warning")
    shows(tab, "#problems", "g3 has 2 of 3 replicas")
    look("warning")
    is_cut = "table => table.closest('.scroll').scrollWidth > table.closest('.scroll').clientWidth"
    check(not tab.locator("#groups").evaluate(is_cut), "the ranges of slots wrap on a tablet")


def check_usage(tab, look, cluster):
    shows(tab, "#supervision", "3 replicas")
    # Those that do not lead the key's group redirect.
    wait_for("a large key", lambda: any(cluster[it].redis(f"SETRANGE {MARKUP} 1000000 x").startswith(b":") for it in (1, 2, 3)))
    tab.locator("#usage-details summary").click()
    shows(tab, "#usage [aria-label='Largest keys']", MARKUP)
    check(tab.locator("img").count() == 0, "a key's name stays text")
    look("usage")


def check_lanes(tab, look, cluster):
    cluster.ctl("join g7 --lanes 3 --wait")
    shows(tab, "#summary", "7 of 7 groups")
    check(shows(tab, "#groups tr", "lane g7.2").count("lane g7") == 3, "a group's lanes share its row")
    check(tab.locator("#groups tr").count() == 8, "a row for each group, and one for the shard master")
    cluster.ctl("leave g6 --wait")
    check(shows(tab, "#groups tr", "left").startswith("g6"), "a group that has left says so")
    look("lanes")
