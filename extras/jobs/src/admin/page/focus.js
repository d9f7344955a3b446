// Keeps the keyboard's place on a page whose elements come and go.

/** The focused element, followed by the row, the section and the page's main area that contain it. */
function focusTrail() {
  const trail = [];
  for (let element = document.activeElement; element; element = element.parentElement?.closest('[tabindex="-1"]')) {
    if (element !== document.body) trail.push(element);
  }
  return trail;
}

function focusFirstVisible(trail, options) {
  trail.find(element => element.checkVisibility())?.focus(options);
}

/** If the focused element has gone, the focus moves outwards. It never moves to another button, which Enter would press. */
function recoverFocus(trail) {
  const isLost = document.activeElement === document.body || !document.activeElement.checkVisibility();
  if (isLost) focusFirstVisible(trail, { preventScroll: true });
}

/** Where the focus was before it entered the job's panel. */
let trailBeforeJob = [];

const isInJob = trail => trail.includes(byId('job'));

function enterJob(trail) {
  if (!isInJob(trail)) trailBeforeJob = trail;
  byId('job').focus({ preventScroll: true });
  byId('job').scrollIntoView({ block: 'nearest' });
}

function leaveJob(trail) {
  if (isInJob(trail)) focusFirstVisible(trailBeforeJob);
  trailBeforeJob = [];
}
