package delivery_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"tidal/pki"
	"tidal/roll"
	"tidal/roll/certs/delivery"
	"tidal/roll/clusterview"
	"tidal/roll/contexts"
	"tidal/roll/plans"
	"tidal/roll/recipe"
)

// steps lets a test take the steps of a roll at node a itself, so that something can go wrong
// between two of them.
type steps struct {
	roll.Change

	plan        *plans.Plan
	site        *site
	cluster     *recipe.Cluster
	hasLostLock bool
}

var errLostLock = errors.New("another operator holds the roll")

// newSteps reads the site's recipe. The folder is not attached yet.
func (s *site) newSteps() *steps {
	s.t.Helper()
	file, err := contexts.ParseContexts([]byte(s.read("config.toml")))
	s.must(err)
	settings := file.Clusters["db"].Settings
	config, err := recipe.Read("db", &settings)
	s.must(err)

	clientTLS, err := contexts.ClientTLS(s.clientFiles())
	s.must(err)
	probes := &http.Client{Transport: &http.Transport{TLSClientConfig: clientTLS, DisableKeepAlives: true}}

	plan := &plans.Plan{Nodes: []plans.Planned{{Node: "a"}}, Options: plans.Options{Certificates: s.path("certs")}}
	r := &steps{plan: plan, site: s}
	r.cluster = &recipe.Cluster{Config: config, HTTP: probes, Holds: r.holds}
	return r
}

// stepsOfRenewal renews the certificates in the folder, and returns the steps that deliver them.
func (s *site) stepsOfRenewal() *steps {
	s.t.Helper()
	_, err := pki.Renew(s.t.Context(), s.path("certs"), pki.Renewal{All: true}, time.Now())
	s.must(err)

	r := s.newSteps()
	s.must(r.attach())
	return r
}

func (s *site) clientFiles() pki.Files { return pki.ClientFiles(s.path("certs"), "admin") }

func (r *steps) holds(context.Context, roll.Hold) error {
	if r.hasLostLock {
		return errLostLock
	}
	return nil
}

func (r *steps) attach() (err error) {
	r.Change, err = delivery.NewChange(r.site.t.Context(), r.cluster, r.site.clientFiles(), r.plan, roll.Hold{})
	return err
}

func (r *steps) applyLive() error {
	_, err := r.ApplyLive(r.site.t.Context(), "a")
	return err
}

func (r *steps) installAndRestart() {
	r.site.t.Helper()
	ctx := r.site.t.Context()
	r.site.must(r.BeforeRestart(ctx, "a"))
	r.site.must(r.cluster.Restart(ctx, clusterview.Node{ID: "a"}, roll.Hold{}))
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestOperatorThatHasLostTheLockInstallsNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	r := s.stepsOfRenewal()
	r.hasLostLock = true

	if err := r.applyLive(); !errors.Is(err, errLostLock) {
		t.Errorf("the installation before a reload ends with %v", err)
	}
	if err := r.BeforeRestart(t.Context(), "a"); !errors.Is(err, errLostLock) {
		t.Errorf("the installation before a restart ends with %v", err)
	}
	s.wantUntouched()
}

// The new operator may have installed the present files, and may be about to confirm them.
func TestOperatorThatHasLostTheLockPutsNoFilesBack(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	r := s.stepsOfRenewal()
	s.must(r.BeforeRestart(t.Context(), "a"))
	r.hasLostLock = true

	r.Undo(t.Context(), "a", false)
	s.sh("cmp certs/nodes/a/tls.crt a/tls/tls.crt")
}

func TestNodeThatHasChangedSinceThePlanGetsNoFiles(t *testing.T) {
	t.Parallel()
	for reason, change := range map[string]string{
		"node a makes no handshake": "rm a/loaded/tls.key",
		"node a does not trust":     "cp other/bundle.crt a/tls",
	} {
		s := newSite(t, day)
		s.generate("other", 0)
		r := s.stepsOfRenewal()
		s.sh(change)

		wantError(t, r.applyLive(), reason)
		s.wantUntouched()
	}
}

// A roll may be resumed long after the folder was renewed.
func TestExpiredCertificateIsNotDelivered(t *testing.T) {
	t.Parallel()
	s := newSite(t, 100*day)
	r := s.newSteps()
	s.must(r.attach())

	wantError(t, r.applyLive(), "tls.crt has expired")
	s.wantUntouched()
}

func TestKeyThatDoesNotBelongToItsCertificateIsNotDelivered(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	r := s.stepsOfRenewal()
	s.sh("cp certs/nodes/b/tls.key certs/nodes/a")

	wantError(t, r.applyLive(), "private key does not match")
	s.wantUntouched()
}

func TestRollIsNotResumedWithARecipeThatInstallsNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.sh("sed -i '/db.tls/,/^reload =/d' config.toml")

	wantError(t, s.newSteps().attach(), "no longer says how to install")
}

func TestFormerFilesReturnAfterAFailedReload(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.editRecipe(reloadLine, `reload = "false"`)
	r := s.stepsOfRenewal()
	wantError(t, r.applyLive(), "tls.reload failed")

	outcome := r.Undo(t.Context(), "a", false)
	if !strings.Contains(outcome, "former files are back, but it may not use them") {
		t.Errorf("the outcome %q hides that the second reload has failed too", outcome)
	}
	s.sh("diff -x .tidal a/tls a/loaded")
}

func TestOperatorLearnsThatTheFormerFilesCouldNotReturn(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.editRecipe(`install = "sh"`, `install = "test ! -e {home}/unreachable && sh"`)
	r := s.stepsOfRenewal()
	s.must(r.BeforeRestart(t.Context(), "a"))
	s.sh("touch a/unreachable")

	outcome := r.Undo(t.Context(), "a", false)
	if !strings.Contains(outcome, "could not be put back") {
		t.Errorf("the outcome is %q", outcome)
	}
}

// With an expired certificate no probe can show that a restart is safe, and there is nothing to
// go back to.
func TestExpiredNodeWithoutAReloadKeepsItsNewFilesAndIsNotRestarted(t *testing.T) {
	t.Parallel()
	s := newSite(t, 100*day)
	s.editRecipe(reloadLine, "")
	r := s.stepsOfRenewal()
	wantError(t, r.applyLive(), "node a needs a restart")

	r.Undo(t.Context(), "a", false)
	s.sh("cmp certs/nodes/a/tls.crt a/tls/tls.crt; test $(cat a/starts) = a")
}

func TestNodeThatFailsAfterItsRestartIsStartedWithItsFormerFilesAndUndrained(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.editRecipe(reloadLine, "")
	s.editRecipe("quorum = 1", "drain = 'true'\nundrain = 'touch {home}/undrained'")
	s.sh("cp a/tls/tls.crt a/only.crt")
	r := s.stepsOfRenewal()
	r.installAndRestart()

	r.Undo(t.Context(), "a", true)
	s.sh("cmp a/only.crt a/loaded/tls.crt; test -e a/undrained")
}

// Such a restart would pass no checks, and could cost the quorum.
func TestReadyNodeIsNotRestartedToGetItsFormerFilesBack(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.editRecipe(`restart = "{load} && `, `restart = "`)
	r := s.stepsOfRenewal()
	r.installAndRestart()
	wantError(t, r.AfterRestart(t.Context(), "a"), "does not work with its new files")

	r.Undo(t.Context(), "a", true)
	s.sh("diff -x .tidal a/tls a/loaded; test $(cat a/starts) = ax")
}

func TestRestartedNodeThatWorksKeepsItsNewFilesWhenTheRollPauses(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	r := s.stepsOfRenewal()
	r.installAndRestart()

	r.Undo(t.Context(), "a", true)
	s.sh("cmp certs/nodes/a/tls.crt a/tls/tls.crt")
}
