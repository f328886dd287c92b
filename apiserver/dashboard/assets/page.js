// Every page works without this script. It refreshes pages automatically, filters lists as the user types, and copies commands.
"use strict";

const defaultInterval = 5000; // ms between refreshes, unless the page has data-interval
let paused = false;
let pressed = false; // a click is in progress, so the page must not change
let asking;
let timer;

// patch updates the node `now` to match `then`. It keeps unchanged nodes, and with them the focus, the selection,
// open elements and the scroll position.
function patch(now, then) {
  if (now.isEqualNode(then)) return;
  if (now.nodeType !== Node.ELEMENT_NODE || now.nodeName !== then.nodeName) {
    now.replaceWith(document.importNode(then, true));
    return;
  }
  const keeps = (name) => name === "open" && now.nodeName === "DETAILS";
  for (const { name } of [...now.attributes]) if (!then.hasAttribute(name) && !keeps(name)) now.removeAttribute(name);
  for (const { name, value } of then.attributes) if (now.getAttribute(name) !== value) now.setAttribute(name, value);
  const old = [...now.childNodes];
  [...then.childNodes].forEach((n, i) => (old[i] ? patch(old[i], n) : now.append(document.importNode(n, true))));
  old.slice(then.childNodes.length).forEach((n) => n.remove());
}

function say(text) {
  const said = document.getElementById("said");
  if (said.textContent !== text) said.textContent = text;
}

async function load(url) {
  asking?.abort();
  const mine = (asking = new AbortController());
  try {
    const answer = await fetch(url, { signal: mine.signal });
    if (answer.status === 401 && document.querySelector("[action=sign-out]")) return location.reload(); // the session has ended
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    if (mine.signal.aborted || !page.getElementById("all")) throw new Error("no page");
    const focused = document.activeElement?.getAttribute("href");
    for (const now of document.querySelectorAll("[data-live]")) {
      const then = page.getElementById(now.id);
      if (then) patch(now, then);
    }
    // Rows may have changed places: the focus goes with the row that had it.
    if (focused && document.activeElement?.getAttribute("href") !== focused) {
      const links = document.querySelectorAll(`[data-live] a[href="${CSS.escape(focused)}"]`);
      [...links].find((a) => a.getBoundingClientRect().width > 0)?.focus({ preventScroll: true });
    }
    say("");
  } catch (e) {
    if (!mine.signal.aborted) say("No response. Showing the last known state and retrying.");
  }
}

function next() {
  clearTimeout(timer);
  timer = setTimeout(async () => {
    if (!paused && readingLog()) say("Scroll to the end of the log to follow it.");
    else if (!paused && !pressed && !document.hidden && document.getSelection().isCollapsed) await load(location.href);
    next();
  }, Number(document.getElementById("all").dataset.interval ?? defaultInterval));
}

// readingLog reports whether a log is scrolled up, where a refresh would move its lines. A log
// scrolls from its end, so scrollTop is negative there.
function readingLog() {
  return document.querySelector("[data-interval] .log")?.scrollTop < -20;
}

// show replaces the page's live parts without a navigation, which keeps the scroll position.
function show(url) {
  history.replaceState(null, "", url);
  load(url);
}

// Browsers offer the clipboard only over HTTPS and on localhost. Elsewhere, a click on a command selects it.
document.body.classList.toggle("has-clipboard", Boolean(navigator.clipboard));
addEventListener("click", async (e) => {
  const button = e.target.closest(".copy");
  if (!button) return;
  try {
    await navigator.clipboard.writeText(button.previousElementSibling.textContent);
    button.textContent = "Copied"; // until the next refresh
  } catch {
    say("The browser denied access to the clipboard. Select the command to copy it.");
  }
});

for (const form of document.querySelectorAll("[data-filter]")) {
  let typing;
  const filter = () => {
    const asked = new URLSearchParams();
    for (const [name, value] of new FormData(form)) if (value) asked.set(name, value);
    show(`${location.pathname}?${asked}`);
  };
  form.addEventListener("input", () => {
    clearTimeout(typing);
    typing = setTimeout(filter, 150);
  });
  form.querySelector("button").hidden = true;
}

addEventListener("keydown", (e) => {
  const typing = e.target.matches("input, select, textarea");
  if (e.key === "/" && !typing && !e.ctrlKey && !e.metaKey && !e.altKey) {
    e.preventDefault();
    (document.querySelector("[data-filter] [type=search]") ?? document.querySelector("[role=search] input")).select();
  }
});
addEventListener("pointerdown", () => (pressed = true));
addEventListener("pointerup", () => setTimeout(() => (pressed = false), 300));
addEventListener("pointercancel", () => (pressed = false));
document.addEventListener("visibilitychange", () => !document.hidden && !paused && !readingLog() && load(location.href));

const pause = document.createElement("button");
pause.textContent = "Pause";
pause.title = "Pause automatic refresh";
pause.setAttribute("aria-pressed", "false");
pause.addEventListener("click", () => {
  paused = !paused;
  pause.setAttribute("aria-pressed", String(paused));
  say(paused ? "Automatic refresh is paused." : "");
});
document.querySelector("footer").append(pause);
next();
