//! Tests that no default lowers what archived rooms retain, and that written values apply.

use super::*;
use crate::archive::{ConfiguredRules, HoldCause, Limit};

const YEAR_MS: u64 = 365 * 86_400_000;

fn long() -> Rule {
    Rule { message_age_ms: YEAR_MS, room_message_bytes: 8 << 20, ..archived(4000) }
}

/// A rig with `parent`, under which the rooms `d/a/0` and `d/b/0` have 20 messages each.
fn filled(parent: Rule) -> Rig {
    let mut rig = Rig::new(parent);
    for name in ["d/a/0/ann", "d/b/0/ann"].repeat(20) {
        assert!(matches!(rig.publish(name), Called::Published { .. }));
        rig.run(1);
    }
    rig
}

/// A configuration that omits each limit which equals the top-level one.
fn configured(top: Rule, rules: &[Rule]) -> ConfiguredRules {
    let omitted = |rule: &Rule, default: &Rule| {
        let omits = [
            rule.message_age_ms == default.message_age_ms,
            rule.room_message_bytes == default.room_message_bytes,
        ];
        let limits = Limit::ALL.into_iter().zip(omits).filter(|it| it.1);
        limits.map(|it| (rule.prefix.clone(), it.0)).collect::<Vec<_>>()
    };
    let of_rules = rules.iter().flat_map(|it| omitted(it, &top));
    let omitted = of_rules.chain(omitted(&top, &Rule::default())).collect();
    ConfiguredRules::new(Rules::new(top, rules.to_vec()), omitted)
}

impl Rig {
    /// Does what a leader with this configuration does, and returns the causes of its holds.
    fn lead_with(&mut self, top: Rule, rules: &[Rule]) -> Vec<HoldCause> {
        let wanted = configured(top, rules);
        for _ in 0..20 {
            if let Some(missing) = self.app.directory.missing_rules(&wanted) {
                self.app.apply(&Command::Rules(missing));
            }
            self.run(1);
        }
        assert_eq!(self.app.directory.missing_rules(&wanted), None, "the rules keep changing");
        self.app.database().held_rules(&wanted).iter().map(|it| it.cause).collect()
    }

    fn lead(&mut self, rules: &[Rule]) -> Vec<HoldCause> {
        self.lead_with(Rule::default(), rules)
    }

    /// The age limit, the size limit and whether the room `d/a/0` is archived.
    fn retention(&self) -> (u64, usize, bool) {
        let rule = self.app.database().rules().of_name("d/a/0/ann");
        (rule.message_age_ms, rule.room_message_bytes, rule.is_archived())
    }
}

#[test]
fn a_longer_prefix_inherits_the_omitted_limits_and_the_archive_for_good() {
    let mut rig = filled(long());
    let nested = Rule { members_edit: true, ..rule("d/a/") };
    assert_eq!(rig.lead(&[long(), nested.clone()]), [HoldCause::Defaults]);
    assert_eq!(rig.retention(), (YEAR_MS, 8 << 20, true));
    let logged = rig.app.database().rules().of_name("d/a/0/ann");
    assert!(logged.members_edit && logged.message_bytes == Some(4000));
    let held = rig.app.database().held_rules(&configured(Rule::default(), &[long(), nested]));
    let values = [
        ("message_age_s", YEAR_MS / 1000),
        ("room_message_bytes", 8 << 20),
        ("archive_bytes", 1 << 40),
    ];
    assert_eq!((&*held[0].prefix, &held[0].values[..]), ("d/a/", &values[..]));

    assert_eq!(rig.lead(&[long()]), []);
    assert_eq!(rig.app.database().rules().iter().count(), 1);
}

#[test]
fn a_longer_prefix_without_history_applies_as_written() {
    let mut rig = filled(long());
    rig.app.join("ann", "d/c/0/ann");
    assert_eq!(rig.lead(&[long(), rule("d/c/")]), []);
    let own = |prefix: &str| Rule { prefix: Some(prefix.into()), ..long() };
    assert_eq!(rig.lead(&[archived(4000), own("d/a/"), own("d/b/")]), []);
}

#[test]
fn a_rule_without_history_in_between_does_not_end_the_inheritance() {
    let nested = [rule("d/a/"), rule("d/a")];
    let with = |parent, count| [&[parent], &nested[..count]].concat();
    for added_first in [1, 2] {
        let mut rig = filled(long());
        rig.lead(&with(long(), added_first));
        assert_eq!(rig.lead(&with(long(), 2)), [HoldCause::Defaults]);
        assert_eq!(rig.retention(), (YEAR_MS, 8 << 20, true));
        let off = Rule { archive_bytes: None, message_bytes: Some(100_000), ..long() };
        rig.lead(&with(off, 2));
        assert_eq!(rig.retention(), (YEAR_MS, 8 << 20, false));
    }
}

#[test]
fn messages_that_are_still_in_memory_are_held_too() {
    let roomy = Rule { message_bytes: Some(1 << 30), ..long() };
    let mut rig = filled(roomy.clone());
    assert!(rig.archived().is_empty());
    assert_eq!(rig.lead(&[roomy, rule("d/a/")]), [HoldCause::Defaults]);
    assert_eq!(rig.retention(), (YEAR_MS, 8 << 20, true));
}

#[test]
fn a_removed_key_is_held_and_a_written_one_applies() {
    let mut rig = filled(long());
    assert_eq!(rig.lead(&[archived(4000)]), [HoldCause::Defaults]);
    assert_eq!(rig.retention(), (YEAR_MS, 8 << 20, true));
    let before = rig.app.database().rules().clone();
    assert_eq!(
        rig.lead(&[Rule { message_age_ms: 900_000, ..archived(4000) }]),
        [HoldCause::Defaults]
    );
    assert_eq!(rig.retention(), (900_000, 8 << 20, true));
    let lowered = rig.app.database().rules().lowered_since(&before);
    let lowered: Vec<_> = lowered.iter().map(|it| (&*it.prefix, it.key, it.from, it.to)).collect();
    assert_eq!(lowered, [("d/", "message_age_s", Some(YEAR_MS / 1000), 900)]);
}

#[test]
fn a_top_level_value_lowers_only_the_rules_that_followed_it() {
    let top = |message_age_ms| Rule { message_age_ms, ..Rule::default() };
    let following = |message_age_ms| Rule { message_age_ms, ..archived(4000) };
    let mut rig = filled(archived(4000));
    for age_ms in [YEAR_MS, YEAR_MS / 2] {
        assert_eq!(rig.lead_with(top(age_ms), &[following(age_ms)]), []);
        assert_eq!(rig.retention().0, age_ms);
    }
    assert_eq!(rig.lead(&[archived(4000)]), [HoldCause::Defaults], "the top-level key is removed");
    assert_eq!(rig.retention().0, YEAR_MS / 2);

    let mut rig = filled(long());
    let nested = Rule { message_age_ms: 900_000, ..rule("d/a/") };
    assert_eq!(rig.lead_with(top(900_000), &[long(), nested]), [HoldCause::Defaults]);
    assert_eq!(rig.retention().0, YEAR_MS);
}

#[test]
fn a_longer_prefix_that_writes_every_limit_leaves_the_archive_once_it_fits() {
    let mut rig = filled(long());
    let explicit = |budget| Rule {
        message_age_ms: 900_000,
        room_message_bytes: 50_000,
        message_bytes: Some(budget),
        ..rule("d/a/")
    };
    assert_eq!(rig.lead(&[long(), explicit(4000)]), [HoldCause::TooLarge]);
    assert_eq!(rig.retention(), (900_000, 50_000, true));
    assert_eq!(rig.lead(&[long(), explicit(100_000)]), []);
    assert_eq!(rig.archived(), ["d/b/0"]);
}

#[test]
fn removing_archive_bytes_turns_off_a_nested_rule_and_one_that_inherited_it() {
    let mut rig = filled(long());
    let own = Rule { prefix: Some("d/a/".into()), ..long() };
    rig.lead(&[long(), own.clone()]);
    let off = Rule { archive_bytes: None, message_bytes: None, state_bytes: None, ..own };
    assert_eq!(rig.lead(&[long(), off]), []);
    assert_eq!(rig.archived(), ["d/b/0"]);

    let mut rig = filled(long());
    rig.lead(&[long(), rule("d/a/")]);
    let off = Rule { archive_bytes: None, message_bytes: Some(100_000), ..long() };
    assert_eq!(rig.lead(&[off, rule("d/a/")]), [HoldCause::Defaults]);
    assert_eq!(rig.retention(), (YEAR_MS, 8 << 20, false));
    let database = rig.app.database();
    assert_eq!((database.uses_archive(), database.messages().len()), (false, 40));
}

#[test]
fn a_removed_rule_stays_while_a_rule_that_inherits_from_it_has_objects() {
    let mut rig = filled(long());
    let nested = [rule("d/a/"), rule("d/b/")];
    rig.lead(&[&[long()], &nested[..]].concat());
    assert_eq!(rig.lead(&nested), [HoldCause::Removed, HoldCause::Defaults, HoldCause::Defaults]);
    assert_eq!(rig.retention(), (YEAR_MS, 8 << 20, true));
}
