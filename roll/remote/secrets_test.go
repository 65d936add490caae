//go:build unix

package remote_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"tidal/roll/remote"
)

func TestNoPartOfASecretSurvivesTheCutsOfAnOutput(t *testing.T) {
	const secret = "ghijklmnopqrstuvwxyz"
	t.Setenv("BALANCER_TOKEN", secret) // Nobody declares it.

	// An error shows the last 500 bytes, and keeps the last 64 KiB. The secret lies across each of these cuts.
	for _, limit := range []int{500, 64 << 10} {
		command := fmt.Sprintf(`printf %%s "$BALANCER_TOKEN"; head -c %d /dev/zero | tr '\0' 0; exit 1`, limit-len(secret)/2)
		err := remote.Shell(t.Context(), time.Minute, command)

		failed, hasFailed := errors.AsType[*remote.CommandError](err)
		if !hasFailed {
			t.Fatal(err)
		}
		if shown := failed.Error() + failed.Exit(); strings.Contains(shown, secret[len(secret)-3:]) {
			t.Errorf("a cut at %d bytes leaves the end of the secret: %.200s", limit, failed.Output)
		}
	}
}

func TestOrdinaryWordsAreNotTakenForSecrets(t *testing.T) {
	t.Setenv("USE_TOKEN", "true")
	t.Setenv("PGPASSWORD", "postgres")
	t.Setenv("VAULT_TOKEN", "hvs.made-up-token")
	secrets := remote.Secrets(nil).WithThoseOfEnvironment()

	if got := secrets.Hide("true hvs.made-up-token"); got != "true ${VAULT_TOKEN}" {
		t.Errorf("the output becomes %q", got)
	}
	if name := secrets.SpeltOutIn("psql -U postgres"); name != "" {
		t.Errorf("the name of a user is taken for %s", name)
	}
	if name := secrets.SpeltOutIn("curl -H 'Token: hvs.made-up-token'"); name != "VAULT_TOKEN" {
		t.Errorf("the token in a command is taken for %q", name)
	}
}
