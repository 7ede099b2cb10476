"""One user's Chromium window."""

from pathlib import Path
from urllib.parse import urlsplit

from playwright.sync_api import Browser, ConsoleMessage, Locator, expect

from driver.records import check, check_equal
from web_monitor.servers import TIMEOUT_S

CLUSTER = "/clusters/default"
# How far any part of a page scrolls sideways. The results of a query have any number of columns.
INNER_OVERFLOW = """Math.max(0, ...[...document.querySelectorAll("body :not(:has(> .cells))")]
    .filter((it) => getComputedStyle(it).overflowX === "auto")
    .map((it) => it.scrollWidth - it.clientWidth))"""


class User:
    """Collects script errors and violations of the content security policy in `errors`."""

    def __init__(self, browser: Browser, url: str, screenshots: Path | None) -> None:
        # A time zone other than UTC shows whether times are converted in both directions.
        # Chromium cannot be given the test's certificate; `Monitor` verifies it instead.
        self.context = browser.new_context(
            base_url=url, viewport={"width": 1440, "height": 900}, locale="en-US",
            timezone_id="Asia/Shanghai", ignore_https_errors=True,
        )
        self.context.set_default_timeout(TIMEOUT_S * 1000)
        expect.set_options(timeout=TIMEOUT_S * 1000)
        self.browser = browser
        self.page = self.context.new_page()
        self.screenshots = screenshots
        self.errors: list[str] = []
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))
        self.page.on("console", self.on_console)

    def on_console(self, message: ConsoleMessage) -> None:
        # Some steps provoke error responses, which the steps check themselves.
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.errors.append(message.text)

    def __call__(self, selector: str) -> Locator:
        return self.page.locator(selector)

    def open(self, path: str) -> None:
        response = self.page.goto(path)
        check_equal(response and response.status, 200, f"status of {path}")

    def log_in(self, name: str, password: str) -> None:
        self.open("/")
        self.shoot("login")
        self.submit("form.card", {"name": name, "password": password})

    def fill(self, form: str, fields: dict[str, str]) -> None:
        for name, value in fields.items():
            field = self(f"{form} [name='{name}']")
            kind = field.first.evaluate("field => field.type")
            if kind == "select-one":
                field.select_option(value)
            elif kind == "radio":
                self(f"{form} [name='{name}'][value='{value}']").check()
            elif kind == "checkbox":
                for box in field.filter(visible=True).all():
                    box.set_checked(box.get_attribute("value") in value.split())
            else:
                field.fill(value)

    def follow(self, target: Locator) -> None:
        """Clicks, and waits for the next page."""
        with self.page.expect_navigation():
            target.click()

    def submit(self, form: str, fields: dict[str, str]) -> None:
        self.fill(form, fields)
        self.follow(self(f"{form} button:not([type=button])").last)

    def dialog(self, name: str, fields: dict[str, str], refusal: str = "") -> None:
        """Sends the form of a dialog. With `refusal`, expects an error with that text."""
        self(f"[data-open='{name}']").click()
        self.fill("dialog[open]", fields)
        page = urlsplit(self.page.url).path.rsplit("/", 1)[-1]
        self.shoot(f"dialog-{page}-{name}", is_full=False)
        if not refusal:
            self.submit("dialog[open]", {})
            return
        self("dialog[open] .buttons > :last-child").click()
        expect(self("dialog[open] .form-error")).to_contain_text(refusal)
        self.page.keyboard.press("Escape")

    def shoot(self, name: str, is_full: bool = True) -> None:
        if self.screenshots:
            self.page.screenshot(path=self.screenshots / f"{name}.png", full_page=is_full)

    def tour(self, state: str, pages: dict[str, str]) -> None:
        """Opens each page, and checks that it fits the window."""
        for name, path in pages.items():
            self.open(path)
            overflow = self.page.evaluate("document.documentElement.scrollWidth - innerWidth")
            if state == "narrow":
                overflow = max(overflow, self.page.evaluate(INNER_OVERFLOW))
            self.shoot(f"{state}-{name}")
            check(overflow <= 0, f"{path} is {overflow} pixels too wide")

    def tour_in_every_style(self, pages: dict[str, str]) -> None:
        self.tour("full", pages)
        if self.screenshots:
            self.open("/preferences?language=zh&theme=dark")
            self.tour("dark-zh", pages)
            self.open("/preferences?language=en&theme=light")
        self.page.set_viewport_size({"width": 390, "height": 900})
        self.tour("narrow", pages)
        self.page.set_viewport_size({"width": 1440, "height": 900})
