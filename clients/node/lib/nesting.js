// Recognizes an error that has left an inner call.
//
// Such an error may prove that the inner work had no effect. It says nothing about the outer work, which may have had an effect before.
// An application can throw one error object many times, as a mock does, so only a call that ended during the outer work counts.
"use strict";

const { shareValue } = require("./copies.js");
const { withCauses } = require("./errors.js");

/** `count` is the number of errors that have left a call in this process. `latest` has its value at each error's latest exit. */
const exits = shareValue("exits", () => ({ count: 0, latest: new WeakMap() }));

/** Notes the causes too, because the outer work may unwrap the error. */
function noteExit(error) {
  for (const each of withCauses(error)) exits.latest.set(each, ++exits.count);
}

/** Work takes this number when it begins, and passes it to `isFromInnerCall` when it fails. */
const countExits = () => exits.count;

/** Whether `error` or one of its causes has left a call since the work began. */
const isFromInnerCall = (error, exitsBeforeWork) => withCauses(error).some((each) => exits.latest.get(each) > exitsBeforeWork);

module.exports = { countExits, isFromInnerCall, noteExit };
