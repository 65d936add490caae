package system_test

import (
	"strings"
	"testing"

	"tidal/roll/internal/system"
)

func FuzzClaimIsOneWordThatParses(f *testing.F) {
	f.Add("ada@bastion[4711]")
	f.Add("a b/c'd\"\n*>")
	f.Fuzz(func(t *testing.T, operator string) {
		text := system.Claim{ID: "ID", Renewal: "7", Operator: operator}.Text()
		if strings.ContainsAny(text, " \t\r\n'\"*>") {
			t.Errorf("the claim %q is not a plain word", text)
		}

		claim, isClaim := system.ParseClaim(text)
		if !isClaim || claim.ID != "ID" || claim.Renewal != "7" || claim.Text() != text {
			t.Errorf("%q is read as %+v", text, claim)
		}
	})
}
