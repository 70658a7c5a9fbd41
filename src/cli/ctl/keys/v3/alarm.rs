//! `etcdctl v3 alarm`.

use clap::{ArgMatches, Command};

use oxetcd_base::proto::{AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType};

use super::json::{self, Object};
use super::print::{Printer, field};
use super::report::Report;
use super::{Context, Outcome, describe};

pub(super) fn command() -> Command {
    describe(
        "alarm list",
        "List or disarm the alarms that stop writes.",
        0,
    )
    .subcommand_required(true)
    .subcommands([
        describe("alarm list", "List the active alarms.", 1),
        describe("alarm disarm", "End all alarms, and list them.", 1),
    ])
}

pub(super) fn run(context: &Context, matches: &ArgMatches) -> Outcome {
    context.run(async |session| {
        let mut response = session.client.call(&AlarmRequest::default()).await?;
        if matches.subcommand_name() == Some("disarm") {
            for AlarmMember { member_id, alarm } in std::mem::take(&mut response).alarms {
                let action = AlarmAction::Deactivate as i32;
                let request = AlarmRequest {
                    action,
                    member_id,
                    alarm,
                };
                response
                    .alarms
                    .extend(session.client.call(&request).await?.alarms);
            }
        }
        report(context.printer, &response).print(context.printer)
    })
}

pub(super) fn name(active: &AlarmMember) -> &'static str {
    let index = usize::try_from(active.alarm).ok();
    index
        .and_then(|index| AlarmType::NAMES.get(index))
        .unwrap_or(&"UNKNOWN")
}

fn report(printer: Printer, AlarmResponse { header, alarms }: &AlarmResponse) -> Report {
    let (mut report, mut fields) = (Report::default(), printer.header_fields(header.as_ref()));
    for active in alarms {
        let (id, name) = (active.member_id, name(active));
        report
            .simple
            .extend(format!("memberID:{id} alarm:{name}\n").bytes());
        fields.extend([
            printer.id_field("MemberID", id),
            field("AlarmType", name) + "\n",
        ]);
    }
    let objects = alarms.iter().map(|active| {
        let object = Object::default().optional("memberID", active.member_id);
        object.optional("alarm", active.alarm)
    });
    let json = Object::with_header(header.as_ref()).optional("alarms", json::list(objects));
    report.fields(fields).json(json)
}
