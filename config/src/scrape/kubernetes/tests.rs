//! The keys of `kubernetes_sd_configs`, and kubeconfig files.

use super::{Access, ApiServer, KubernetesConfig, Namespace, read, read_kubeconfig};
use crate::sites::fields::Fields;
use crate::{Login, Secret, yaml};
use std::path::Path;

fn entries(text: &str) -> Result<Vec<KubernetesConfig>, String> {
    let tree = yaml::parse_verbatim(Path::new("a.yml"), text).unwrap();
    read(&Fields::new("entry".to_owned(), &tree).unwrap(), &|_| None).map_err(|why| why.to_string())
}

#[test]
fn each_namespace_is_a_discovery() {
    let namespaces =
        |text| Vec::from_iter(entries(text).unwrap().into_iter().map(|one| one.namespace));
    let named = |name: &str| Namespace::Named(name.to_owned());

    assert_eq!(
        namespaces("{role: pod, follow_redirects: true, enable_http2: true}"),
        [Namespace::All]
    );
    assert_eq!(namespaces("{role: node, namespaces: {names: [a, b]}}"), [Namespace::All]);
    assert_eq!(
        namespaces("{role: pod, namespaces: {names: [b, a, b], own_namespace: true}}"),
        [Namespace::Own, named("a"), named("b")]
    );
    assert_eq!(
        entries("{role: pod, kubeconfig_file: ''}").unwrap()[0].server,
        ApiServer::InCluster
    );
}

#[test]
fn what_prometheus_rejects_is_rejected() {
    for (text, words) in [
        ("{}", "needs a role"),
        ("{role: pods}", "endpointslice"),
        ("{role: pod, bearer_token: t}", "need an api_server"),
        ("{role: pod, api_server: 'a:1', kubeconfig_file: k}", "give either"),
        ("{role: pod, api_server: 'a:1', namespaces: {own_namespace: true}}", "remove api_server"),
        ("{role: service, selectors: [{role: pod}]}", "one of service"),
        ("{role: pod, selectors: [{role: pod}, {role: pod}]}", "another selector"),
        ("{role: pod, attach_metadata: {nodes: true}}", "node"),
    ] {
        let error = entries(text).unwrap_err();
        assert!(error.contains(words), "{text}: {error}");
    }
}

#[test]
fn a_kubeconfig_has_tokens_and_certificates_but_runs_no_program() {
    let with_user = |user: &str| {
        let text = format!(
            "current-context: c\ncontexts: [{{name: c, context: {{cluster: k, user: u}}}}]\n\
             clusters: [{{name: k, cluster: {{server: 'api:6443', certificate-authority-data: UEVN}}}}]\n\
             users: [{{name: u, user: {user}}}]"
        );
        read_kubeconfig(Path::new("/kube/config"), &text, &|_| None).map_err(|why| why.to_string())
    };

    let Access { url, client } = with_user("{token: old, tokenFile: token}").unwrap();
    assert_eq!((url.is_tls, url.address()), (true, "api:6443"));
    assert_eq!(client.connection.tls.ca, Some(Secret::Text("PEM".to_owned())));
    assert_eq!(client.connection.login, Some(Login::Bearer(Secret::File("/kube/token".into()))));

    assert!(with_user("{exec: {command: aws}}").unwrap_err().contains("not supported"));
    assert!(with_user("{client-key: k}").unwrap_err().contains("needs both"));
}
