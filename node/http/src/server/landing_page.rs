//! The page at `/`, which says what a hub is and how to use it. Browsers get the console there, if this build has one.
//!
//! The page loads nothing else and contains no secrets. Terminals get the same text without HTML.

use std::fmt::Write as _;
use std::future::ready;

use axum::Router;
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, VARY};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

const ABOUT: &str = "Drover is compatible with Azure IoT Hub. In a browser, this address is its console. The command `drover` does everything, too.";
const ABOUT_WITHOUT_CONSOLE: &str = "Drover is compatible with Azure IoT Hub. This build has no console: the command `drover` does everything.";
/// The page has its style inline and loads nothing.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'";
/// The longest host name (RFC 1035).
const HOST_BYTES_MAX: usize = 253;

/// The ports of this node's other listeners, to be shown on the page.
#[derive(Debug, Clone)]
pub struct Endpoints {
    /// MQTT over TLS, if it is on.
    pub mqtts: Option<u16>,
    /// AMQP over TLS, if it is on.
    pub amqps: Option<u16>,
    pub grpc: u16,
}

/// The headers and the body of the console, for browsers. `None`: this build has none.
type Console = Option<(HeaderMap, &'static [u8])>;

/// Serves `/` only. It asks for the console in each request, because the console's headers depend on the branding.
pub fn landing_page(
    endpoints: Endpoints,
    console: impl Fn() -> Console + Clone + Send + Sync + 'static,
) -> Router {
    let handler = move |headers: HeaderMap| ready(answer(&endpoints, console(), &headers));
    Router::new().route("/", get(handler))
}

fn answer(endpoints: &Endpoints, console: Console, headers: &HeaderMap) -> Response {
    let (host, port) = called(headers);
    let answer = format!("{host} is a hub for devices, and it is running.");
    let parts = parts(endpoints, host, port);
    // Terminals accept anything (`*/*`) and get text. Browsers ask for HTML.
    let accepted = headers.get(ACCEPT).and_then(|accepted| accepted.to_str().ok());
    if accepted.is_some_and(|accepted| accepted.contains("text/html")) {
        if let Some(console) = console {
            return console.into_response();
        }
        let headers = [
            (CONTENT_TYPE, "text/html; charset=utf-8"),
            (CONTENT_SECURITY_POLICY, POLICY),
            (VARY, "Accept, Host"),
        ];
        return (headers, html(&answer, &parts)).into_response();
    }
    let headers = [(CONTENT_TYPE, "text/plain; charset=utf-8"), (VARY, "Accept, Host")];
    let about = if console.is_some() { ABOUT } else { ABOUT_WITHOUT_CONSOLE };
    (headers, text(&answer, about, &parts)).into_response()
}

/// The host and port that the client used, so that the commands on the page work for its reader. Anything but a plain
/// name is replaced, because it is shown.
fn called(headers: &HeaderMap) -> (&str, &str) {
    let called = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let (host, port) = match called.rsplit_once(':') {
        Some((host, port)) if !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit()) => {
            (host, port)
        }
        _ => (called, "443"),
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-_:[]".contains(c);
    if host.is_empty() || host.len() > HOST_BYTES_MAX || !host.chars().all(is_plain) {
        return ("localhost", port);
    }
    (host, port)
}

/// A section of the page. Words in backquotes are shown as code.
struct Part {
    title: &'static str,
    text: &'static str,
    commands: String,
    rows: Vec<(&'static str, String)>,
}

fn parts(endpoints: &Endpoints, host: &str, port: &str) -> Vec<Part> {
    let part = |title, text, commands: &str| {
        let commands = commands.to_owned();
        Part { title, text, commands, rows: Vec::new() }
    };
    let mut parts = vec![part(
        "Connect a device",
        "Azure's device SDKs accept this connection string unchanged.",
        "drover devices create pump\ndrover devices connection-string pump",
    )];
    let mut addresses = Vec::new();
    if let Some(mqtts) = endpoints.mqtts {
        let publish = format!(
            "mosquitto_pub -h {host} -p {mqtts} --cafile ca.pem -i pump -q 1 \\\n  \
             -u '{host}/pump/?api-version=2021-04-12' -P \"$(drover devices sas-token pump)\" \\\n  \
             -t 'devices/pump/messages/events/' -m '{{\"temperature\": 21.5}}'"
        );
        parts.push(part(
            "Send a message without an SDK",
            "`ca.pem` is the certificate authority that signed this hub's certificate. `drover dev` creates one and prints its path.",
            &publish,
        ));
        addresses.push(("devices, MQTT", format!("{host}:{mqtts}")));
    }
    parts.push(part(
        "Read telemetry and send commands",
        "",
        "drover messages tail\ndrover twins patch pump --desired '{\"interval\": 10}'\ndrover commands send pump restart",
    ));
    addresses
        .push(("devices, MQTT over WebSocket", format!("wss://{host}:{port}/$iothub/websocket")));
    if let Some(amqps) = endpoints.amqps {
        addresses.push(("devices and back ends, AMQP", format!("{host}:{amqps}")));
    }
    addresses.push((
        "back ends and the command line, gRPC",
        format!("https://{host}:{}", endpoints.grpc),
    ));
    parts.push(Part { rows: addresses, ..part("Addresses", "", "") });
    let pages = [
        ("first steps", "README.md"),
        ("running it", "docs/operate/cluster.md"),
        ("devices with Azure's SDKs", "docs/reference/compatibility.md"),
        ("back ends and scripts", "docs/reference/api.md"),
    ];
    let rows = pages.map(|(subject, page)| (subject, page.to_owned())).into();
    let title = "Documentation, in the source tree";
    parts.push(Part { rows, ..part(title, "`drover help` lists all commands.", "") });
    parts
}

fn html(answer: &str, parts: &[Part]) -> String {
    let mut shown = String::new();
    for Part { title, text, commands, rows } in parts {
        let mut add = |html: String| shown.push_str(&html);
        add(format!("<section><h2>{}</h2>", escaped(title)));
        if !text.is_empty() {
            add(format!("<p>{}</p>", with_code(text)));
        }
        if !commands.is_empty() {
            add(format!("<pre tabindex=\"0\">{}</pre>", escaped(commands)));
        }
        if !rows.is_empty() {
            let row = |(name, value): &(&str, String)| {
                format!(
                    "<tr><th>{}</th><td><code>{}</code></td></tr>",
                    escaped(name),
                    escaped(value)
                )
            };
            add(format!("<table>{}</table>", rows.iter().map(row).collect::<String>()));
        }
        add("</section>\n".to_owned());
    }
    include_str!("landing_page.html")
        .replace("{answer}", &escaped(answer))
        .replace("{about}", &with_code(ABOUT_WITHOUT_CONSOLE))
        .replace("{parts}", &shown)
}

fn text(answer: &str, about: &str, parts: &[Part]) -> String {
    let mut shown = format!("{answer}\n{}\n", about.replace('`', ""));
    let mut line = |line: &str| writeln!(shown, "{line}").expect("a string takes what it is given");
    for Part { title, text, commands, rows } in parts {
        line(&format!("\n{title}"));
        if !text.is_empty() {
            line(&text.replace('`', ""));
        }
        for command in commands.lines() {
            line(&format!("  {command}"));
        }
        for (name, value) in rows {
            line(&format!("  {name:38}{value}"));
        }
    }
    shown
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Converts a text to HTML. Parts between backquotes become code.
fn with_code(text: &str) -> String {
    let pieces = escaped(text);
    let piece = |(index, piece): (usize, &str)| {
        if index % 2 == 0 { piece.to_owned() } else { format!("<code>{piece}</code>") }
    };
    pieces.split('`').enumerate().map(piece).collect()
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;
    use axum::http::HeaderName;

    use super::*;

    async fn page(headers: &[(HeaderName, &'static str)]) -> (String, String) {
        let headers =
            headers.iter().map(|(name, value)| (name.clone(), value.parse().expect("a value")));
        let endpoints = Endpoints { mqtts: Some(8883), amqps: Some(5671), grpc: 7443 };
        let response = answer(&endpoints, None, &headers.collect::<HeaderMap>());
        let kind = response.headers()[CONTENT_TYPE].to_str().expect("text").to_owned();
        let body = to_bytes(response.into_body(), 1 << 20).await.expect("a small page");
        (kind, String::from_utf8(body.into()).expect("text"))
    }

    #[tokio::test]
    async fn a_browser_gets_a_page_with_lines_for_the_address_that_it_called() {
        let browser = "text/html,application/xhtml+xml,*/*;q=0.8";
        let (kind, page) = page(&[(ACCEPT, browser), (HOST, "hub.example:8443")]).await;
        assert_eq!(kind, "text/html; charset=utf-8");
        assert!(page.contains("<h1>hub.example is a hub for devices"), "{page}");
        assert!(page.contains("mosquitto_pub -h hub.example -p 8883"), "{page}");
        assert!(page.contains("wss://hub.example:8443/$iothub/websocket"), "{page}");
        assert!(page.contains("<code>hub.example:5671</code>"), "{page}");
        let placeholders = ["{answer}", "{about}", "{parts}"];
        assert!(!placeholders.iter().any(|left| page.contains(left)), "{page}");
        let resources = ["src=", "@import", "url(", "<script", "http://", "href=\"http"];
        let loads = |page: &str| resources.iter().find(|it| page.contains(**it)).copied();
        assert_eq!(
            loads(&page.replace("http://www.w3.org/2000/svg", "")),
            None,
            "it loads nothing"
        );
    }

    #[tokio::test]
    async fn a_terminal_gets_the_same_as_text() {
        for headers in [&[][..], &[(ACCEPT, "*/*")], &[(ACCEPT, "application/json")]] {
            let (kind, page) = page(headers).await;
            assert_eq!(kind, "text/plain; charset=utf-8");
            assert!(page.starts_with("localhost is a hub for devices"), "{page}");
            assert!(page.contains("\n  drover messages tail\n") && !page.contains('<'), "{page}");
        }
    }

    #[tokio::test]
    async fn a_host_that_is_no_name_is_not_repeated() {
        for host in ["<script>", "a b", "x'$(reboot)'", "", ":1"] {
            let (_, page) = page(&[(HOST, host)]).await;
            assert!(page.starts_with("localhost is a hub"), "{host}: {page}");
        }
    }
}
