package delivery_test

import (
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
	"tidal/roll/monitor"
)

func TestExpiredCertificateOfTheRecipeIsNotTakenForDeadNodes(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.ca.issue("operator", "operator", 100*day)
	s.tidal("roll --cluster db --dry-run", fault.Unreachable, "the recipe's client certificate has expired.*operator.crt.*hint: replace that file")

	file, err := contexts.ReadContexts(s.path("config.toml"))
	s.must(err)
	app := &console.App{Env: func(name string) (string, bool) { return s.path("config.toml"), name == "TIDAL_CONFIG" }}
	_, err = monitor.Look(t.Context(), app.Selector(), contexts.Target{Name: "db", ClusterContext: file.Clusters["db"]}, nil)

	wantError(t, err, "so their state is unknown")
	if fault.CodeOf(err) != fault.Auth || !strings.HasPrefix(contexts.HintOf(err), "replace that file") {
		t.Errorf("the exit code is %d, and the hint %q", fault.CodeOf(err), contexts.HintOf(err))
	}
}
