//! The steps of the demo. Each step checks what its heading claims.

use serde_json::Value;

use super::hosts::{Host, NAMES};
use super::pace::pause;
use super::programs::Programs;
use super::sandbox::{DemoError, Sandbox, say};

/// The exit status of `etcdctl set --undo-on-failure` after a failed rollout.
const ROLLOUT_FAILED: i32 = 5;

/// The command that shows each member's name, state and client URL. The whole table would wrap at 80 columns.
const LIST_MEMBERS: &str = "etcdctl member list | cut -c -40";

pub(super) async fn show(sandbox: &Sandbox, hosts: &mut [Host]) -> Result<(), DemoError> {
    start_members(sandbox, hosts).await?;
    pause("see a hook").await?;
    start_hooks(sandbox, hosts).await?;
    pause("change the key").await?;
    set_good_value(sandbox).await?;
    pause("set a bad value").await?;
    set_bad_value(sandbox).await?;
    pause("kill the leader").await?;
    kill_leader(sandbox, hosts).await?;
    pause("see what to do next").await?;
    say("\nAll five steps had the expected result.")
}

/// Prints the console's address, commands to try, and the way to a real host.
pub(super) fn invite(
    sandbox: &Sandbox,
    hosts: &[Host],
    programs: &Programs,
) -> Result<(), DemoError> {
    sandbox.write_client()?;
    say(&format!(
        "\nThe cluster stays up. Its console is at\nhttp://{}/mod/dashboard/\n\
         Try these commands in another terminal:\n\n  \
         cd {}\n  \
         ./etcdctl set /config/app/port 9090 --undo-on-failure\n  \
         cat n?/app.conf\n  \
         ./etcdctl history /config/app\n\n\
         Next, do the same on your own hosts. The guides are in {}:\n\n\
         1. Install the package:                    docs/start/install.md\n\
         2. Set up three hosts by a cloud-config:   docs/start/three-hosts.md\n\
         3. Change a service safely, with a hook:   docs/hooks/guide.md\n\n\
         Press Ctrl-C to stop the cluster and remove its directory.",
        hosts[0].client_address,
        sandbox.directory,
        programs.locate_manual()
    ))
}

async fn start_members(sandbox: &Sandbox, hosts: &mut [Host]) -> Result<(), DemoError> {
    say(&format!(
        "== 1. Three members form a cluster, in {}.\n",
        sandbox.directory
    ))?;
    for host in hosts.iter() {
        host.write_files(sandbox, hosts)?;
    }
    for host in hosts {
        host.start_member(sandbox)?;
    }

    wait_for_voters(sandbox).await?;
    sandbox.run(LIST_MEMBERS).await?;
    Ok(())
}

async fn start_hooks(sandbox: &Sandbox, hosts: &[Host]) -> Result<(), DemoError> {
    say("\n== 2. On each host, a hook renders a file from a key, and runs a command.\n")?;
    sandbox.run("cat n1/hooks/app.yaml").await?;
    pause("start this hook on each host").await?;

    sandbox.run("etcdctl set /config/app/port 8080").await?;
    for host in hosts {
        host.start_hook(sandbox)?;
    }

    let find_last = |status: &Value| status["rollouts"][0]["hosts"].get(hosts.len() - 1).cloned();
    sandbox
        .wait_for("three hooks", "etcdctl -o json rollout status", find_last)
        .await?;
    sandbox
        .run("etcdctl rollout wait /config/app --timeout 30")
        .await?;
    check_files(sandbox, "port = 8080").await
}

async fn set_good_value(sandbox: &Sandbox) -> Result<(), DemoError> {
    say("\n== 3. The key changes, and the files follow host by host.\n")?;
    sandbox
        .run("etcdctl set /config/app/port 8081 -m 'Move to 8081' --undo-on-failure --timeout 30")
        .await?;
    check_files(sandbox, "port = 8081").await
}

async fn set_bad_value(sandbox: &Sandbox) -> Result<(), DemoError> {
    say(
        "\n== 4. A bad value stops at the first host, and is undone. This command is meant to fail.\n",
    )?;
    let set =
        "etcdctl set /config/app/port oops -m 'Make a mistake' --undo-on-failure --timeout 30";
    sandbox.run_expecting(ROLLOUT_FAILED, set).await?;
    pause("see which hosts have loaded that value").await?;

    let log = sandbox.run("cat app.log").await?;
    let bad_loads = log.iter().filter(|line| line.ends_with("oops")).count();
    check(
        bad_loads == 1,
        "exactly one host should have loaded the bad value",
    )?;

    let value = sandbox
        .run("etcdctl get --consistent /config/app/port")
        .await?;
    check(has_line(&value, "8081"), "the key should be 8081 again")?;
    check_files(sandbox, "port = 8081").await?;
    sandbox.run("etcdctl history /config/app").await?;
    Ok(())
}

async fn kill_leader(sandbox: &Sandbox, hosts: &mut [Host]) -> Result<(), DemoError> {
    say("\n== 5. The leader is killed, and writes go on. After a restart, it catches up.\n")?;
    let leader = &mut hosts[wait_for_voters(sandbox).await?];
    leader.kill_member(sandbox).await?;
    sandbox.run("etcdctl set /message 'still here'").await?;
    sandbox.run(LIST_MEMBERS).await?;

    leader.start_member(sandbox)?;
    wait_for_voters(sandbox).await?;
    wait_for_hooks(sandbox).await?;
    let get = format!(
        "etcdctl -C unix://$PWD/{}/socket get --consistent /message",
        leader.name
    );
    let value = sandbox.run(&get).await?;
    check(
        has_line(&value, "still here"),
        "the restarted member should have the new key",
    )
}

/// Waits until all members vote, and returns the position of the leader among the hosts.
async fn wait_for_voters(sandbox: &Sandbox) -> Result<usize, DemoError> {
    let find_leader = |status: &Value| {
        let members = status.as_array()?;
        let followers = members
            .iter()
            .filter(|member| member["state"] == "follower");
        if followers.count() != NAMES.len() - 1 {
            return None;
        }

        let leader = members.iter().find(|member| member["state"] == "leader")?;
        NAMES.iter().position(|name| leader["name"] == *name)
    };
    sandbox
        .wait_for(
            "a leader and two followers",
            "etcdctl -o json status",
            find_leader,
        )
        .await
}

/// Waits until no host reports a fault of its hook. That of a restarted member first has to connect again.
async fn wait_for_hooks(sandbox: &Sandbox) -> Result<(), DemoError> {
    let is_well = |host: &&Value| {
        let mut hooks = host["hooks"].as_array().into_iter().flatten();
        host["state"] == "reporting" && hooks.all(|hook| hook["level"] == "ok")
    };
    let find_all = |list: &Value| {
        let hosts = list["hosts"].as_array()?;
        (hosts.iter().filter(is_well).count() == NAMES.len()).then_some(())
    };
    sandbox
        .wait_for(
            "three connected hooks",
            "etcdctl -o json host list",
            find_all,
        )
        .await
}

async fn check_files(sandbox: &Sandbox, expected: &str) -> Result<(), DemoError> {
    let lines = sandbox
        .run("cat n1/app.conf n2/app.conf n3/app.conf")
        .await?;
    check(
        lines == [expected; NAMES.len()],
        &format!("each file should have `{expected}`"),
    )
}

fn has_line(output: &[String], expected: &str) -> bool {
    output.iter().any(|line| line == expected)
}

fn check(holds: bool, expectation: &str) -> Result<(), DemoError> {
    if !holds {
        return Err(DemoError::Unexpected(expectation.to_owned()));
    }
    Ok(())
}
