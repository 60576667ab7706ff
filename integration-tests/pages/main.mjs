// Tests the web UI in Chromium. Start it with `integration-tests/run --only pages`.
//
//   BINARIES_DIR                the directory of sluicemq and sluicectl
//   SLUICEMQ_TEST_PAGES_NODES   the number of nodes; 1 by default
//   SLUICEMQ_TEST_PAGES_ONLY    `incidents` or `rules` runs only that list of tests
//   SLUICEMQ_TEST_SCREENSHOTS   a directory for screenshots of every page
//   SLUICEMQ_TEST_CHROMIUM      the browser, if it is not on the PATH

import { startBroker } from './broker.mjs';
import * as buttons from './buttons.mjs';
import * as consent from './consent.mjs';
import * as conversion from './conversion.mjs';
import * as features from './features.mjs';
import * as files from './files.mjs';
import * as forms from './forms.mjs';
import * as incidents from './incidents.mjs';
import * as links from './links.mjs';
import * as logins from './logins.mjs';
import * as maintenance from './maintenance.mjs';
import { findChromium, openBrowser } from './operator.mjs';
import * as origins from './origins.mjs';
import { assertFitsAPhone } from './overflow.mjs';
import * as queueControls from './queue-controls.mjs';
import * as reasons from './reasons.mjs';
import { stage } from './scene.mjs';
import * as selections from './selections.mjs';
import * as tour from './tour.mjs';
import * as troubleshooting from './troubleshooting.mjs';

/**
 * @typedef {object} Context
 * @property {import('./operator.mjs').Operator} ui
 * @property {import('./broker.mjs').Broker} broker
 * @property {import('./scene.mjs').Scene} scene
 * @property {string} binaries
 * @property {(name?: string) => Promise<void>} review Checks that the current page fits a phone. If screenshots are
 *   requested, it saves them under the name.
 *
 * @typedef {(context: Context) => Promise<void>} Test
 */

/** These need only a login. */
const INCIDENTS = [
  incidents.aFloodIsTracedToItsPublisher,
  incidents.aPoisonMessageIsTracedToItsConsumerAndItsDeadLetterQueue,
  incidents.anExpiredMessageIsTracedToItsTimeToLive,
  incidents.aStuckWorkerIsTracedToItsTimeout,
  incidents.aBlockedQueueIsOverriddenAndItsArgumentsAreChanged,
];

/** These too. Each compares what a page said with what the broker then holds, and removes what it has added. */
const RULES = [
  selections.aDiscardAndAMoveTakeTheListedMessages,
  selections.aGroupOfDeadLettersIsRedrivenAlone,
  selections.aHeaderSelectsTheSameMessagesAndTheListFollowsAPurge,
  consent.aPolicyAsksAgainAfterItsLossHasGrown,
  consent.anImportNamesItsLossAndAnExportItsPasswords,
  consent.anOverrideAnnouncesDeadLettersAndArgumentsTheirLoss,
  consent.aMoveAsksOnceForAllItsBatches,
  consent.aRedriveAsksAgainAfterItsTargetHasFilled,
  consent.forgettingANodeListsItsClassicQueues,
  conversion.aConversionIsPlannedCancelledAndCompleted,
  files.aBrokenSetIsShownAndAWaitingOneGetsConsent,
  files.anUpstreamFromAFileIsListedWithoutButtons,
  buttons.bulkActionsCountMessagesAndSpareBuiltInExchanges,
  buttons.permissionsDecideTheButtons,
  forms.unitsAndLargeIntegersReachTheBroker,
  forms.aPublishedMessageIsWhatWasTyped,
  forms.addingNeverOverwrites,
  forms.savingOverAnotherChangeIsAConflict,
  forms.aVirtualHostKeepsTheDefaultQueueTypeOfTheBroker,
  forms.theLastAdministratorStaysOne,
  forms.anOverrideEndsByItself,
  links.linksAreEditedWithoutLosingAKeyOrAPassword,
  links.aLinkThatWouldFeedItselfIsRefused,
  links.aPolicymakerManagesItsShovelAndOthersSeeNoButtons,
  reasons.reasonsNameTheFieldOrTheObject,
  reasons.namesThatDifferInSpacesLookDifferent,
  reasons.aBindingWithADotIsRemoved,
  logins.theTlsListenerServesTheUiAndSingleSignOn,
  origins.theWildcardOriginGetsNoStoredLogin,
];

const LISTS = new Map([['incidents', INCIDENTS], ['rules', RULES]]);
const only = process.env.SLUICEMQ_TEST_PAGES_ONLY;
if (only && !LISTS.has(only)) {
  throw new Error(`SLUICEMQ_TEST_PAGES_ONLY is "${only}"; expected "incidents" or "rules"`);
}

/**
 * The tests share one broker and one page, and build on each other, so the first failure ends the run.
 * The features come first, because the broker needs some seconds to call a consumer stuck.
 * @type {Test[]}
 */
const TESTS = only ? [features.loginRefusesAWrongPassword, ...LISTS.get(only)] : [
  features.loginRefusesAWrongPassword,
  features.hostileNamesAndBodiesStayText,
  features.aQueueIsPausedAndDeletedByKeyboard,
  queueControls.aPauseGetsAnEndAndAWaitingMessageIsRetried,
  features.aStreamIsDeclaredAndBrowsedFromAnOffset,
  features.groupsAreListedAndAScheduledMessageIsDiscarded,
  features.listsHavePagesColumnsAndBulkActions,
  features.exchangesTestRoutesAndShowDelayedMessages,
  features.aUserIsEditedWithoutLosingThePassword,
  features.thePolicyEditorHasHintsAndShowsRefusals,
  features.definitionsAreExportedPreviewedAndImported,
  features.aVirtualHostIsSetUpAndDeleted,
  features.theThemeAndTheRefreshCanBeChosen,
  troubleshooting.theOverviewListsEachProblem,
  troubleshooting.theDepthChartHasMarksShadingAndATooltip,
  tour.everyPageOpensAtItsBookmarkAndFitsTheScreen,
  troubleshooting.anOverfullQueueIsFixedByRaisingItsCapacity,
  troubleshooting.aStuckConsumerIsFixedByClosingItsConnection,
  troubleshooting.heldDeadLettersAreReleasedExaminedAndRedriven,
  features.messagesAreMovedAndAPolicyIsDeleted,
  features.theAuditTrailShowsWhoMovedMessagesAndFailedLogins,
  links.aShovelIsAddedPausedResumedRestartedAndDeleted,
  links.aFailedFederationLinkShowsItsReasonAndNoPassword,
  troubleshooting.aDropIsMarkedAndTheDefaultDeadLetterQueueIsRedriven,
  troubleshooting.deadLettersAreFilteredAndRedrivenByPriority,
  ...INCIDENTS,
  ...RULES,
  maintenance.theHeaderNamesTheClusterAndChoosesTheVirtualHost,
  maintenance.aBackupIsDownloaded,
  maintenance.aReplicaIsRemovedAndAdded,
  maintenance.aNodeIsDrainedAndRevivedOnAPhone,
  features.aUserWithFewRightsSeesReasonsAndNoAdministration,
];

/**
 * @param {Context} context
 * @returns {Promise<number>} How many tests passed.
 */
async function runTests(context) {
  const { ui, broker } = context;
  for (const [index, test] of TESTS.entries()) {
    const started = Date.now();
    await test(context).catch((error) => ui.faults.push(error.stack));
    if (ui.faults.length > 0) {
      console.log(`FAILED ${test.name}\n${ui.faults.join('\n')}`);
      console.log(`\nThe page ${ui.page.url()}:\n${await ui.page.locator('body').innerText()}`);
      console.log(`\nThe end of the broker's log:\n${broker.log.slice(-20).join('\n')}`);
      await screenshot('failure');
      return index;
    }
    console.log(`ok ${test.name} (${((Date.now() - started) / 1000).toFixed(1)} s)`);
  }
  return TESTS.length;
}

const { BINARIES_DIR: binaries = 'target/debug', SLUICEMQ_TEST_PAGES_NODES: nodes = '1', SLUICEMQ_TEST_SCREENSHOTS: directory } = process.env;
/** @type {(name?: string) => Promise<void>} */
const screenshot = async (name) => (directory && name ? tour.saveScreenshots(ui, directory, name) : undefined);
const chromium = findChromium();
if (!chromium) {
  console.log('SKIPPED: the web UI: Chromium is not installed; set SLUICEMQ_TEST_CHROMIUM to another path');
  process.exit(0);
}
// Exiting runs the handlers that stop the broker and the browser.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) {
  process.once(signal, () => process.exit(1));
}

const broker = await startBroker(binaries, Number(nodes));
const [scene, ui] = await Promise.all([stage(broker), openBrowser(chromium, broker.nodes[0].http)]);
/** @type {Context['review']} */
async function review(name) {
  await screenshot(name);
  await assertFitsAPhone(ui);
}
const passed = await runTests({ ui, broker, scene, binaries, review });
await ui.close();
await broker.stop();
const failed = passed < TESTS.length ? 1 : 0;
console.log(`${passed} passed, ${failed} failed`);
process.exit(failed);
