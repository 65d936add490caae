package delivery_test

import (
	"fmt"
	"strings"
	"testing"

	"tidal/node/kit/fault"
)

// addUnlistedMember starts a server c with the files of a, and has all three answer as the members of a Patroni.
func (s *site) addUnlistedMember() {
	s.sh("cp -a a c")
	s.servers["c"] = s.serve("c", "tls", "bundle.crt")

	var members []string
	for id := range s.servers {
		members = append(members, fmt.Sprintf(`{"name": %q, "role": "replica", "state": "running", "api_url": "https://%s/patroni"}`, id, s.address(id)))
	}
	for id := range s.servers {
		s.write(id+"/cluster", `{"members": [`+strings.Join(members, ",")+`]}`)
		s.write(id+"/patroni", fmt.Sprintf(`{"state": "running", "role": "replica", "patroni": {"scope": "db", "name": %q}}`, id))
	}
	s.editRecipe("quorum = 1", "quorum = 1\nprofile = 'patroni'\nvalues.url = 'https://{address}'\nvalues.host = '127.0.0.1'\nvalues.pg_port = '1'")
}

func TestUnlistedMemberFailsTheCheckAndTheRenewal(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.addUnlistedMember()

	s.ca.issue("c/loaded/tls", "c", 62*day)
	s.tidal(check, fault.Degraded, `served +c +ok.*lacks 1 member`)
	s.tidal(renew, fault.Degraded, `lacks 1 member`)
	s.ca.issue("c/loaded/tls", "c", 80*day)
	s.tidal(check, fault.Degraded, `served +c +due.*hint: the recipe lacks the member c`)
}

func TestUnlistedMemberBlocksAChangeOfAuthority(t *testing.T) {
	t.Parallel()
	const refusal = "the member c, which a change of authority would cut off"

	own := newSite(t, day)
	own.addUnlistedMember()
	own.tidal(rotate, fault.Refused, refusal)

	team := newTeamSite(t, day)
	team.addUnlistedMember()
	team.editRecipe(team.ca.signLine(), team.newAuthority("next", nil, 365*day).signLine())
	team.sh("cat next.crt | tee -a ca.crt ?/*/bundle.crt")
	team.tidal(renew+" --all --force", fault.Refused, refusal)
	team.wantUntouched()
}
