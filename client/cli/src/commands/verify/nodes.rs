//! Finds the nodes of the system under test, and creates a client for each.

use futures_util::future::join_all;
use trandb_client::{
    Client, ClientBuilder, Endpoint, RetryPolicy,
    cluster::{ClusterStatus, MemberStatus},
};
use trandb_verify::{
    Node,
    stores::{Etcd, Redis, Trandb},
};

use super::System;
use crate::{
    context::Context,
    failure::{Exit, Failure},
    options::{
        credentials::Credentials,
        global::{Global, without_blanks},
    },
};

/// The size of the largest cluster.
const MEMBERS_MAX: usize = 64;

/// Returns the nodes, and a warning for each member that is left out.
pub(super) async fn connect(
    global: &Global,
    system: System,
) -> Result<(Vec<Node>, Vec<String>), Failure> {
    match system {
        System::Trandb => trandb(global, &global.credentials.load()?).await,
        System::Etcd => Ok((etcd(global)?, Vec::new())),
        System::Redis => Ok((redis(global)?, Vec::new())),
    }
}

fn etcd(global: &Global) -> Result<Vec<Node>, Failure> {
    // The context checks the certificates, and sets up TLS for the process.
    let credentials = Context::new(global)?.credentials.without_token();
    let http = credentials
        .http_client(global.endpoint.iter().any(Endpoint::is_https))
        .build()
        .map_err(|error| Failure::internal(&error))?;
    let node = |url: &String| Node::new(url, Etcd::new(http.clone(), url), global.timeout);
    Ok(global.endpoint_urls().iter().map(node).collect())
}

fn redis(global: &Global) -> Result<Vec<Node>, Failure> {
    let nodes = without_blanks(&global.urls).map(|url| {
        let store = Redis::new(url).map_err(|error| {
            Failure::new(Exit::Refused, format!("an endpoint is invalid: {error}"))
                .with_hint("name each server in --endpoint, as redis://[:PASSWORD@]HOST[:PORT]")
        })?;
        Ok(Node::new(store.address(), store, global.timeout))
    });
    nodes.collect()
}

/// Returns the given endpoints, and the other members at their advertised addresses.
async fn trandb(
    global: &Global,
    credentials: &Credentials,
) -> Result<(Vec<Node>, Vec<String>), Failure> {
    let builder = |url: &str| {
        let builder = Client::builder().endpoint(url).timeout(global.timeout);
        let builder = global
            .database
            .iter()
            .fold(builder, ClientBuilder::database);
        credentials.apply(builder.try_timeout(global.timeout))
    };
    let mut urls = global.endpoint_urls();
    let responses = join_all(urls.iter().map(|url| view(builder(url)))).await;
    let mut views = Vec::new();
    let mut failure = Failure::new(Exit::Refused, "there is no endpoint");
    for (url, response) in urls.iter().zip(responses) {
        match response {
            Ok(view) => views.push((url.clone(), view)),
            Err(error) => failure = error,
        }
    }
    let (first, cluster) = views.first().ok_or(failure)?;
    let scheme = first.split(':').next().unwrap_or_default();

    let is_given = |member: &MemberStatus| {
        urls.contains(&format!("{scheme}://{}", member.address))
            || views.iter().any(|(_, view)| view.node == Some(member.node))
    };
    let members = cluster.members.iter();
    let others = members.filter(|member| cluster.clustered && !is_given(member));
    let others = others.take(MEMBERS_MAX).map(async |member| {
        let url = format!("{scheme}://{}", member.address);
        let cause = match view(builder(&url)).await {
            Ok(view) if view.cluster == cluster.cluster && view.node == Some(member.node) => {
                return Ok(url);
            }
            Ok(_) => "another server responds there".to_owned(),
            Err(failure) => failure.summary(),
        };
        let name = &member.name;
        Err(format!(
            "member {name} at {url} got no requests ({cause}); --endpoint can name its address"
        ))
    });
    let mut warnings = Vec::new();
    for reached in join_all(others).await {
        match reached {
            Ok(url) => urls.push(url),
            Err(warning) => warnings.push(warning),
        }
    }
    let node = |url: &String| Ok(Node::new(url, Trandb::new(builder(url))?, global.timeout));
    let nodes: Result<_, Failure> = urls.iter().map(node).collect();
    Ok((nodes?, warnings))
}

async fn view(builder: ClientBuilder) -> Result<ClusterStatus, Failure> {
    let client = builder.retries(RetryPolicy::none()).build()?;
    Ok(client.cluster().await?)
}
