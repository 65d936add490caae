package delivery

import (
	"fmt"
	"net/url"
	"testing"

	"tidal/roll/recipe/probed"
)

func TestUnlistedMemberIsTriedAtItsOwnPortAndAtThoseOfTheFirstNode(t *testing.T) {
	t.Parallel()
	ofNodes := []listener{
		{member: "a", address: &url.URL{Host: "one:2379"}},
		{member: "a", address: &url.URL{Host: "one:2380"}},
		{member: "b", address: &url.URL{Host: "two:9999"}},
	}
	members := []probed.Member{{Name: "d", Host: "four", Port: "3379"}, {Name: "e", Host: "one", Port: "4379"}, {Name: "f"}}

	const want = "[four:3379 of node d four:2380 of node d one:4379 of node e]"
	if got := fmt.Sprint(listenersOfUnlisted(members, ofNodes)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
