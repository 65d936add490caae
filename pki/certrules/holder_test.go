package certrules_test

import (
	"testing"

	"tidal/pki/certrules"
)

func TestRenewalNameOfAClientIsNeverThatOfTheAuthority(t *testing.T) {
	for _, c := range []struct{ kind, name, want string }{
		{"client", "billing", "billing"},
		{"client", "ca", "client/ca"},
		{"node", "a", "node/a"},
	} {
		if got := certrules.RenewalName(c.kind, c.name); got != c.want {
			t.Errorf("%s %s: %q, want %q", c.kind, c.name, got, c.want)
		}
	}
}
