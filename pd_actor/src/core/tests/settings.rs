//! Tests the settings for the whole cluster.
use super::world::World;
use super::*;
use troupe_types::pd::settings::{MAX_SETTING_CHANGES, Settings};

fn change(version: u64, key: &str, value: Option<&str>) -> ScheduleRequest {
    ScheduleRequest::ChangeSettings {
        version,
        changes: [(key.to_owned(), value.map(str::to_owned))].into(),
    }
}

fn settings(world: &mut World) -> Settings {
    let ScheduleReply::Settings(settings) = world.pd.schedule(ScheduleRequest::Settings) else {
        panic!()
    };
    settings
}

#[test]
fn settings_and_their_history_outlast_the_leader() {
    let mut world = World::new();
    for version in 0..600 {
        world.pd.schedule(change(version, "a.b", Some(&version.to_string())));
    }
    world.pd.schedule(change(600, "a.b", None));
    world.fail_over();
    let now = settings(&mut world);
    assert_eq!((now.version, now.values.get("a.b")), (601, None));
    let ScheduleReply::SettingChanges(changes) =
        world.pd.schedule(ScheduleRequest::SettingChanges { limit: 500 })
    else {
        panic!()
    };
    assert_eq!((changes[0].from.as_deref(), changes[0].to.as_deref()), (Some("599"), None));
    assert_eq!(
        (changes.len(), changes[MAX_SETTING_CHANGES - 1].number),
        (MAX_SETTING_CHANGES, 102)
    );
}

#[test]
fn a_change_that_was_checked_against_older_settings_is_refused_unless_it_is_a_retry() {
    let mut world = World::new();
    world.pd.schedule(change(0, "a.b", Some("1")));
    assert_eq!(world.pd.code(change(0, "a.b", Some("1")).into()), "ok");
    assert_eq!(world.pd.code(change(0, "a.c", Some("1")).into()), "WRITE_CONFLICT");
    assert_eq!(settings(&mut world).version, 1);
}

#[test]
fn the_number_of_replicas_changes_while_running() {
    let mut world = World::new();
    let region = world.at("a");
    for (version, count) in [5, 1, 3].into_iter().enumerate() {
        world.pd.schedule(change(version as u64, "cluster.replicas", Some(&count.to_string())));
        world.run(30);
        assert_eq!(world.group(region).stores().len(), count);
    }
    for value in [None, Some("0"), Some("8")] {
        assert_eq!(world.pd.code(change(3, "cluster.replicas", value).into()), "BAD_PARAMETER");
    }
}

#[test]
fn the_api_version_cannot_be_unset() {
    let mut world = World::new();
    world.pd.schedule(change(0, "cluster.tikv-api", Some("v1-raw")));
    assert_eq!(world.pd.code(change(1, "cluster.tikv-api", None).into()), "BAD_PARAMETER");
}
