// Advice of the node in the terms of the page. The node names commands and flags of kvadmin, for which the page has buttons.

/** @type {[RegExp, string][]} */
const ADVICE = [
  [/run `kvadmin bucket set \S+ --keep-versions 30d`/, "choose Change versions in the settings of the bucket"],
  [/pins it with --keep-versions/, "pins it by saving Change versions"],
  [/buckets with --keep-versions/, "buckets that keep versions"],
  [/; delete objects \(with versions: .* `kvadmin bucket set \S+ --quota SIZE`/, "; delete files, keep old versions for fewer days, or choose Change quota in the settings of the bucket"],
  [/`kvadmin bucket set \S+ --allow-acls`/, "Make files public in its settings"],
  [/`kvadmin bucket set \S+ --no-block-public` removes the block/, "choose Remove the block in its settings"],
  [/`kvadmin bucket set \S+ --private '\*'`/, "Make private"],
  [/ with `kvadmin bucket set \S+ --default-retention \S+ --retention-max TIME`/, " in the field Longest lock, which only administrators have"],
  [/: add --no-acls/, ": first choose End this"],
  [/which --no-acls ends/, "which you end with End this"],
  [/: see `kvadmin bucket show`/, ": reload the page"],
  [/, which `kvadmin history KEY` shows/, ", which the page of the file shows"],
  [/(`kvadmin history KEY`|\?history) lists them/, "the page of the file lists them"],
  [/with `kvadmin user (add|set \S+ --expires TIME)`/, "under Users"],
  [/send `Authorization: Bearer TOKEN`/, "sign in"],
];

/** @param {string} message An error or a warning of the node. */
export const forPage = message => ADVICE.reduce((text, [command, control]) => text.replace(command, control), message);
