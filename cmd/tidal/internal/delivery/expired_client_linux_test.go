package delivery_test

import (
	"strings"
	"testing"

	recipes "tidal/cmd/tidal/internal/recipe"
	"tidal/cmd/tidal/internal/shell"
)

func TestExpiredCertificateOfTheRecipeIsNotTakenForDeadNodes(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.ca.issue("operator", "operator", 100*day)
	s.tidal("roll --cluster db --dry-run", shell.ExitUnreachable, "the recipe's client certificate has expired.*operator.crt.*hint: replace that file")

	file, err := shell.ReadContexts(s.path("config.toml"))
	s.must(err)
	app := &shell.App{Env: func(name string) (string, bool) { return s.path("config.toml"), name == "TIDAL_CONFIG" }}
	_, err = recipes.Look(t.Context(), app, shell.Target{Name: "db", ClusterContext: file.Clusters["db"]}, nil)

	wantError(t, err, "so their state is unknown")
	if shell.CodeOf(err) != shell.ExitAuth || !strings.HasPrefix(shell.HintOf(err), "replace that file") {
		t.Errorf("the exit code is %d, and the hint %q", shell.CodeOf(err), shell.HintOf(err))
	}
}
