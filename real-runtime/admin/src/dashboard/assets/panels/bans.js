// Banned clients and revoked certificates.

import { send } from "../api.js";
import { openForm, withWarnings } from "../dialog.js";
import { untrusted } from "../dom.js";
import { fieldRow, selectField, TARGETS, targetFields, textArea, textField } from "../fields.js";
import { Listing } from "../listing.js";
import { adminButton } from "../login.js";
import { since } from "../numbers.js";
import { actionColumn, optional } from "../tables.js";

const UNITS = [[60, "minutes"], [3600, "hours"], [86400, "days"]];

export function bansPanel(panel) {
  const bans = new Listing(panel, {
    path: "bans",
    layout: "cards",
    noun: ["ban", "bans"],
    key: ban => targetOf(ban).join(),
    tools: [adminButton("Add ban", () => banClients())],
    empty: "No client, user or address is banned.",
    columns: [
      { name: "Banned", cell: ban => untrusted(targetOf(ban)[1]) },
      { name: "Kind", cell: ban => TARGETS[targetOf(ban)[0]].toLowerCase() },
      { name: "Expires", cell: ban => (ban.until_ms === null ? "never" : since(ban.until_ms)) },
      { name: "Reason", cell: ban => optional(ban.reason) },
      actionColumn(ban => [adminButton("Lift", () => liftBan(targetOf(ban)))]),
    ],
  });
  const revocations = new Listing(panel, {
    path: "revocations",
    layout: "cards",
    noun: ["revoked certificate", "revoked certificates"],
    key: revocation => revocation.fingerprint,
    tools: [adminButton("Revoke certificate", revoke)],
    empty: "The cluster stores no revocations. Revocation lists in files are not shown.",
    columns: [
      { name: "Subject", cell: revocation => untrusted(revocation.subject) },
      { name: "Key (SHA-256)", cell: revocation => untrusted(revocation.fingerprint) },
      { name: "Revoked", cell: revocation => since(revocation.time_ms) },
      actionColumn(revocation => [adminButton("Reinstate", () => reinstate(revocation))]),
    ],
  });
  return { refresh: live => Promise.all([bans.refresh(live), revocations.refresh(live)]) };
}

/** The kind and value of a ban's target. */
const targetOf = ban => Object.keys(TARGETS).map(kind => [kind, ban[kind]]).find(([, value]) => value !== null);

/** Opens the form for a new ban, optionally of a connected `client`. */
export function banClients(client) {
  const target = targetFields(client);
  openForm({
    title: "Ban clients",
    text: "Every node disconnects the matching clients, and refuses them until the ban ends.",
    fields: [
      target.fields,
      fieldRow(
        textField("duration", "Duration", { type: "number", min: 1, placeholder: "until lifted" }),
        selectField("unit", "Unit", UNITS),
      ),
      textField("reason", "Reason", { hint: "Optional. Clients do not see it." }),
    ],
    submit: "Ban",
    isDestructive: true,
    run: async values => {
      const [kind, value] = target.read(values);
      const duration_s = values.duration ? values.duration * values.unit : null;
      const result = await send("POST", "bans", { body: { [kind]: value, duration_s, reason: values.reason || null } });
      return withWarnings(result, `Banned the ${kind} `, untrusted(value), ".");
    },
  });
}

const liftBan = ([kind, value]) =>
  openForm({
    title: "Lift the ban?",
    text: [`The ${kind} `, untrusted(value), " can then connect again."],
    submit: "Lift ban",
    isDestructive: true,
    run: async () =>
      withWarnings(await send("DELETE", "bans", { query: { [kind]: value } }), "Lifted the ban of ", untrusted(value), "."),
  });

const revoke = () =>
  openForm({
    title: "Revoke a certificate",
    text: "Every node closes and refuses connections that use the certificate's key.",
    fields: [
      textArea("certificate", "Certificate (PEM)", { required: true, rows: 8, placeholder: "-----BEGIN CERTIFICATE-----" }),
    ],
    submit: "Revoke",
    isDestructive: true,
    run: async body => withWarnings(await send("POST", "revocations", { body }), "Revoked the certificate."),
  });

const reinstate = ({ subject, fingerprint }) =>
  openForm({
    title: "Reinstate the certificate?",
    text: ["Anyone who has the key of ", untrusted(subject), " can then connect again."],
    submit: "Reinstate",
    isDestructive: true,
    run: async () =>
      withWarnings(await send("DELETE", "revocations", { query: { fingerprint } }), "Reinstated the certificate."),
  });
