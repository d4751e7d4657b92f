//! Logins: every form of credentials, and the cache.

use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use m3_config::web::print_token;
use m3_io::driver::Driver;
use m3_io::runtime::run_here;
use std::path::Path;

const SECRET: &str = "m3ring_abc";

fn rules(of_alice: &str) -> Arc<Rules> {
    let hash = |password| bcrypt::hash(password, 4).unwrap();
    let token = print_token(&Sha256::digest(SECRET).into());
    let text = format!(
        "basic_auth_users:\n  alice: {}\n  bob: {}\nusers:\n  grafana: {{rights: [read], tokens: \
         [\"{token}\"]}}\n",
        hash(of_alice),
        hash("b")
    );
    Rules::new(WebConfig::read(Path::new("web.yml"), &text).unwrap(), &[], None).unwrap()
}

fn request(headers: &[&str]) -> Request {
    let mut request = Request::default();
    headers.iter().for_each(|header| request.headers.push("authorization", header.as_bytes()));
    request
}

fn basic(pair: &str) -> String {
    format!("Basic {}", STANDARD.encode(pair))
}

#[test]
fn each_form_of_credentials_authenticates_its_user() {
    run_here(Driver::Epoll, async {
        let access = Access::new(rules("a"), [7; 32], 0);
        let name = async |headers: &[&str]| {
            let found = access.log_in(&request(headers)).await;
            found
                .map(|user| user.name.clone())
                .map_err(|denied| assert_eq!(denied, Denied::Unknown))
        };

        let token = format!("Bearer {SECRET}");
        let good = [
            (basic("alice:a"), "alice"),
            (basic(&format!("grafana:{SECRET}")), "grafana"),
            (token.clone(), "grafana"),
            (format!("Token {SECRET}"), "grafana"),
            ("Token bob:b".to_owned(), "bob"),
        ];

        for (header, user) in &good {
            assert!(access.cached_user(&request(&[header])).is_none());
            assert_eq!(name(&[header]).await.as_deref(), Ok(*user), "{header}");
            let known = access.cached_user(&request(&[header])).unwrap();
            assert_eq!(known.name, *user);
        }

        assert_eq!(access.stats(), AccessStats::default());
        let bad = [
            basic("alice:b"),
            basic("bob:a"),
            basic("carol:a"),
            basic(&format!("alice:{SECRET}")),
            "Bearer m3ring_abd".to_owned(),
        ];

        for header in &bad {
            assert_eq!(name(&[header]).await, Err(()), "{header}");
            assert!(access.cached_user(&request(&[header])).is_none());
        }

        assert_eq!(name(&[&token, &token]).await, Err(()), "who sends this?");
        assert_eq!(access.stats().failed, 6);
        assert_eq!(name(&[]).await, Err(()));
        assert_eq!(access.stats().failed, 6, "a request without credentials is no attempt");
    })
    .unwrap();
}

#[test]
fn new_rules_clear_cached_logins() {
    run_here(Driver::Epoll, async {
        let access = Access::new(rules("old"), [7; 32], 0);
        let old = request(&[&basic("alice:old")]);
        access.log_in(&old).await.unwrap();
        access.set_rules(rules("new"));
        assert!(access.cached_user(&old).is_none());
        assert_eq!(access.log_in(&old).await, Err(Denied::Unknown));
        access.log_in(&request(&[&basic("alice:new")])).await.unwrap();
    })
    .unwrap();
}
