//! Makes a cluster store those flags and files of a start that override its settings and users. See
//! `config/precedence.rs`.

use super::options::Options;
use super::plan::Plan;
use crate::acl;
use crate::cluster::metadata::Edit;
use crate::command::check_features;
use crate::config::file::FILE;
use crate::config::{Given, PARAMS, Param, Precedence, Refused, Setting, find};
use crate::resp::ErrorCode;
use crate::server::{Role, Server};
use anyhow::Result;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_millis(20);
const REFUSED: &str = "the cluster refuses a change in the flags or files of this start";

/// Compares the flags and files with those of the last start. `main` must have the users of its files, and no stored ones yet.
pub(super) fn read(main: &Server, options: &Options, plan: &Plan) -> Result<()> {
    let file = FILE.get().map(|file| &file.at_start);
    let is_default =
        |param: &Param| Setting::Save.is(param) && file.is_some_and(|it| it.has_default_save);
    let value = |param: &Param| {
        let text = options.flag(param.name).or_else(|| Some(file?.values.get(param.name)?))?;
        Some((param.name.to_owned(), param.normalize(text).ok()?))
    };
    // Each machine keeps its own `maxmemory`, which must not become that of the others.
    let params = PARAMS.iter().filter(|it| it.may_be_stored() && !Setting::Maxmemory.is(it));
    let given = Given {
        settings: params.filter(|param| !is_default(param)).filter_map(value).collect(),
        users: main.users.text(),
        has_acl_file: !main.config.text_of(Setting::Aclfile).is_empty(),
        passwords: main.config.password_digest().iter().map(|digest| acl::hex(digest)).collect(),
    };
    let precedence = Precedence::open(given, plan.data_dir.as_ref().map(Path::new))?;
    main.process.precedence.get_or_init(|| precedence);
    Ok(())
}

/// Waits until the cluster has stored what overrides its values. A separate node keeps such values to itself.
pub(super) async fn submit(main: Arc<Server>) {
    let (metadata, Some(precedence)) = (&main.metadata, main.process.precedence.get()) else {
        return;
    };
    record(&main, Precedence::record_first_start).await;
    while !metadata.was_granted() {
        sleep(CHECK_INTERVAL).await;
    }
    let (stored, mut refused) = (metadata.current(), Refused::default());
    if main.role == Role::Coordinator {
        if stored.users.is_some() {
            let changes = precedence.user_changes(&stored.users_text());
            if !changes.is_empty() {
                tracing::warn!("the changed users or passwords of this start replace stored ones");
            }
            for change in changes {
                refused.users |= !store(&main, Edit::Users(change)).await;
            }
        }
        for (name, setting) in &stored.settings {
            let Some(param) = find(name.as_bytes()) else { continue };
            let Some(value) = precedence.setting(param, &setting.value) else { continue };
            if let Err(error) = check_features(&main, &[(param, &value)]) {
                tracing::warn!(error = %error.text(), "{REFUSED}");
            } else if store(&main, Edit::Set(vec![(name.clone(), value.clone())])).await {
                let stored = &setting.value;
                tracing::warn!(name, value, stored, "a flag or file replaces a stored setting");
                continue;
            }
            refused.settings.push(name.clone());
        }
    }
    record(&main, move |precedence| precedence.record_start(&refused)).await;
}

/// Returns whether the cluster has stored an edit.
async fn store(main: &Server, edit: Edit) -> bool {
    loop {
        match main.metadata.submit(edit.clone()).await {
            Ok(Ok(_)) => return true,
            Ok(Err(error)) if matches!(ErrorCode::of(&error), ErrorCode::Err(_)) => {
                tracing::warn!(error, "{REFUSED}");
                return false;
            }
            // There is no leader yet. Going on would admit users that the files have removed.
            Ok(Err(_)) => sleep(CHECK_INTERVAL).await,
            Err(_) => return false,
        }
    }
}

async fn record(main: &Server, write: impl FnOnce(&Precedence) + Send + 'static) {
    let process = main.process.clone();
    drop(crate::task::spawn_blocking(move || process.precedence.get().map(write)).await);
}
