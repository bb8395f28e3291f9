//! Running tasks, and how they get and lose secrets and versions.

use super::*;

/// Two services with a secret of their own each and one that they share, and a task of each.
fn running() -> (Data, [String; 2]) {
    let data = Data::new();
    for name in ["aa", "bb", "shared"] {
        data.ok_with(&["secret", "create", name, "-"], PAYLOAD);
    }
    let tasks = ["aa", "bb"].map(|name| {
        data.ok(&["service", "create", name, "--secret", name, "--secret", "shared"]);
        data.ok(&["task", "run", name, "--node", "w1"])
    });
    (data, tasks)
}

fn granted(data: &Data) -> String {
    data.ok(&["task", "ls", "--format", "{{.Service}} {{.Secrets}} {{.Behind}}"])
}

#[test]
fn a_rotation_reaches_every_task_and_is_made_once() {
    let (data, tasks) = running();
    // A policy has withdrawn another secret of the first task.
    data.ok(&["secret", "update", "aa", "--node-selector", "zone=pci"]);
    let output = data.run(&["secret", "rotate", "shared", "-"], "second");
    assert_eq!(out(&output), "2\n");
    assert!(err(&output).contains("`task refresh --service bb`"), "{}", err(&output));
    assert_eq!(granted(&data), "aa (aa:1),shared:1 true\nbb bb:1,shared:1 true");

    let said = format!("task {} does not get secret aa", tasks[0]);
    // Again, when no task is behind any more.
    for _ in 0..2 {
        let output = data.run(&["secret", "rotate", "shared", "-", "--refresh"], "second");
        assert_eq!((output.status.code(), &*out(&output)), (Some(0), "2\n"));
        assert!(err(&output).contains("version 2 already has this payload"));
        assert_eq!(err(&output).matches(&said).count(), 1, "{}", err(&output));
    }
    assert_eq!(granted(&data), "aa (aa:1),shared:2 false\nbb bb:1,shared:2 false");
    assert_eq!(data.ok(&["secret", "versions", "shared", "-q"]), "1\n2");
    // A repeated rotation confirms the payload, so it leaves a record too.
    let audit = fs::read_to_string(data.audit_file()).unwrap();
    assert_eq!(audit.matches("to be compared").count(), 3);
}

#[test]
fn a_task_is_found_refreshed_and_stopped_without_its_id() {
    let (data, tasks) = running();
    let shown = data.ok(&["task", "ls"]);
    assert!(shown.starts_with("ID                          SERVICE   NODE      STATE     BEHIND"));
    let only = |filter: &str| data.ok(&["task", "ls", "-q", "-f", filter]);
    assert_eq!(only("service=BB"), tasks[1]);
    assert_eq!(only(&format!("id={}", &tasks[0][..9])), tasks[0]);
    assert_eq!((only("node=w1").lines().count(), &*only("node=w2")), (2, ""));
    data.ok(&["service", "update", "aa", "--secret-rm", "shared"]);
    assert_eq!(only("behind=true"), tasks[0]);
    assert_eq!(data.fails(&["task", "refresh"], "").0, 2);
    assert_eq!(data.ok(&["task", "refresh", "--service", "aa", "--service", "bb"]), tasks[0]);
    assert_eq!(granted(&data), "aa aa:1 false\nbb bb:1,shared:1 false");
    assert!(data.fails(&["task", "refresh", "nope"], "").1.contains("task nope not found"));

    let (_, said) = data.fails(&["node", "rm", "w1"], "");
    assert!(said.contains("in use"), "{said}");
    for task in only("node=w1").lines() {
        data.ok(&["task", "stop", task]);
    }
    assert_eq!(data.ok(&["node", "rm", "w1"]), "w1");
}

/// `docker service update --secret-rm old --secret-add new`, then `docker secret rm old`.
#[test]
fn dockers_recipe_ends_with_the_old_secret_removed() {
    let (data, _) = running();
    let update = ["service", "update", "aa", "--secret-rm", "aa", "--secret-add"];
    let output = data.run(&[&update[..], &["source=bb,target=aa"]].concat(), "");
    assert!(err(&output).contains("a running task keeps its current secrets"), "{}", err(&output));
    // Each obstacle is reported with its remedy, until none is left.
    let (_, said) = data.fails(&["secret", "rm", "aa"], "");
    assert!(
        said.contains("first run `task refresh --service aa`, then `service update aa`"),
        "{said}"
    );
    data.ok(&["task", "refresh", "--service", "aa"]);
    let (_, said) = data.fails(&["secret", "rm", "aa"], "");
    assert!(said.contains("first run `service update aa`") && !said.contains("refresh"), "{said}");
    data.ok(&["service", "update", "aa"]);
    assert_eq!(data.ok(&["secret", "rm", "aa"]), "aa");
    // With `--refresh` the running tasks are no reason.
    data.ok(&["service", "update", "bb", "--secret-rm", "shared", "--refresh"]);
    assert_eq!(granted(&data), "aa bb:1,shared:1 false\nbb bb:1 false");
}

#[test]
fn versions_are_listed_rolled_back_and_pruned() {
    let (data, _) = running();
    for version in 2..=5 {
        data.ok_with(&["secret", "rotate", "shared", "-"], &format!("version {version}"));
    }
    let [x, y] = ["x", "y"].map(|target| format!("source=shared,target={target},version=3"));
    data.ok(&["service", "create", "cc", "--secret", &x, "--secret", &y]);
    let listed = data.ok(&["secret", "versions", "shared"]);
    let lines: Vec<&str> = listed.lines().collect();
    assert!(lines[0].starts_with("VERSION   CURRENT   CREATED") && lines.len() == 6, "{listed}");
    assert!(lines[1].ends_with("aa (1 running), bb (1 running)"), "{listed}");
    assert!(lines[3].ends_with("   cc") && lines[5].contains("yes"), "{listed}");

    assert_eq!(data.ok(&["secret", "rollback", "shared", "--to", "4", "--refresh"]), "4");
    assert_eq!(granted(&data), "aa aa:1,shared:4 false\nbb bb:1,shared:4 false");
    assert_eq!(data.ok(&["secret", "rollback", "shared", "--to", "5", "--refresh"]), "5");
    assert!(data.fails(&["secret", "rollback", "shared", "--to", "9"], "").1.contains("not found"));
    assert!(data.fails(&["secret", "rollback", "aa"], "").1.contains("no version before 1"));

    assert_eq!(
        data.ok(&["secret", "prune", "shared", "--keep-version", "4"]),
        "shared 1\nshared 2"
    );
    assert_eq!(data.ok(&["secret", "prune", "shared"]), "shared 4");
    assert_eq!(data.ok(&["secret", "versions", "shared", "-q"]), "3\n5");
}

#[test]
fn services_are_listed_and_inspected_like_dockers() {
    let (data, _) = running();
    data.ok(&["service", "create", "s10", "-l", "team=pay"]);
    data.ok(&["service", "create", "s9", "--secret", "source=aa,target=x,mode=0400,version=1"]);
    let names = ["service", "ls", "--format", "{{.Name}} {{.Tasks}} {{.Secrets}}"];
    assert_eq!(data.ok(&names), "aa 1 aa,shared\nbb 1 bb,shared\ns9 0 aa\ns10 0 ");
    let only = |filter: &str| data.ok(&[&names[..], &["-f", filter]].concat());
    assert_eq!(only("label=team"), "s10 0 ");
    assert_eq!(only("name=s"), "s9 0 aa\ns10 0 ");
    let shown: Value = serde_json::from_str(&data.ok(&["service", "inspect", "s9"])).unwrap();
    let secret = &shown[0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"][0];
    assert_eq!((&secret["SecretName"], &secret["Version"]), (&"aa".into(), &1.into()));
    let file = serde_json::json!({"Name": "x", "UID": "0", "GID": "0", "Mode": 0o400});
    assert_eq!(secret["File"], file);
    assert!(shown[0].get("PreviousSpec").is_none() && shown[0]["Tasks"] == 0);
    assert!(data.fails(&["service", "inspect", "nope"], "").1.contains("service nope not found"));
}
