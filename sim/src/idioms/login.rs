//! A session with a sliding TTL. An active user stays logged in, an idle one does not, and a logout is final.

use super::lifetime::Lifetime;
use super::{Application, Client, Idiom, Reply, Span, timed, unexpected};

const USER: &str = "ada";

struct Session<'a> {
    application: &'a Application,
    key: String,
}

pub(super) async fn run(application: &Application, client: &mut impl Client) -> Result<(), String> {
    let idle = Session { application, key: format!("{}:idle", application.key) };
    let idle_lifetime = idle.log_in(client).await?;

    let end_ms = client.now_ms() + application.duration_ms();
    let mut closed = Vec::new();
    while client.now_ms() < end_ms {
        let session = Session { application, key: format!("{}:{}", application.key, closed.len()) };
        let logout_ms = end_ms.min(client.now_ms() + 2 * application.ttl_ms);
        session.browse(client, logout_ms).await?;

        client.send(format!("DEL {}", session.key).into()).await?;
        session.check_logged_out(client).await?;
        closed.push(session);

        let (is_found, span) = idle.find(client).await?;
        idle_lifetime.check(is_found, span)?;
    }

    for session in closed.iter().chain([&idle]) {
        session.check_logged_out(client).await?;
    }
    Ok(())
}

impl Session<'_> {
    async fn log_in(&self, client: &mut impl Client) -> Result<Lifetime, String> {
        let span = if self.application.idiom == Idiom::HashLogin {
            client.send(format!("HSET {} user {USER} theme dark", self.key).into()).await?;
            self.refresh(client).await?.1
        } else {
            timed(client, format!("SET {} {USER} PX {}", self.key, self.application.ttl_ms)).await?.1
        };
        Ok(Lifetime::starting(span, self.application))
    }

    /// Logs in, and visits pages until this time or until the session has rightly ended.
    async fn browse(&self, client: &mut impl Client, until_ms: u64) -> Result<(), String> {
        let mut lifetime = self.log_in(client).await?;
        while client.now_ms() < until_ms {
            self.application.think(client).await;
            let (is_found, span) = self.find(client).await?;
            lifetime.check(is_found, span)?;

            let (is_refreshed, span) = self.refresh(client).await?;
            lifetime.check(is_refreshed, span)?;
            if !is_refreshed {
                break;
            }
            lifetime = Lifetime::starting(span, self.application);
        }
        Ok(())
    }

    /// A request with the old cookie must neither find the session nor bring it back.
    async fn check_logged_out(&self, client: &mut impl Client) -> Result<(), String> {
        let (is_refreshed, _) = self.refresh(client).await?;
        let (is_found, span) = self.find(client).await?;
        if is_refreshed || is_found {
            return Err(format!("the session {} is back in {span:?}", self.key));
        }
        Ok(())
    }

    async fn find(&self, client: &mut impl Client) -> Result<(bool, Span), String> {
        let command = match self.application.idiom {
            Idiom::HashLogin => format!("HGET {} user", self.key),
            _ => format!("GET {}", self.key),
        };
        match timed(client, command).await? {
            (Reply::Null, span) => Ok((false, span)),
            (Reply::Text(user), span) if user == USER => Ok((true, span)),
            (other, _) => Err(unexpected(&other)),
        }
    }

    async fn refresh(&self, client: &mut impl Client) -> Result<(bool, Span), String> {
        let (reply, span) = timed(client, format!("PEXPIRE {} {}", self.key, self.application.ttl_ms)).await?;
        Ok((reply == Reply::Integer(1), span))
    }
}
