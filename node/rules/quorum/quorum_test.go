package quorum_test

import (
	"strings"
	"testing"

	"tidal/node/rules/quorum"
)

func TestStopIsSafeOnlyIfAConnectedMajorityRemains(t *testing.T) {
	// Each letter is a node. The broken link "bc" means that b cannot reach c.
	for name, tc := range map[string]struct {
		voters, stopping, down, unusable, broken string
		safe                                     bool
	}{
		"one of three":                 {voters: "abc", stopping: "a", safe: true},
		"one of two":                   {voters: "ab", stopping: "a"},
		"the only voter":               {voters: "a", stopping: "a"},
		"two of four":                  {voters: "abcd", stopping: "ab"},
		"two of five":                  {voters: "abcde", stopping: "ab", safe: true},
		"two of five, and one is down": {voters: "abcde", stopping: "ab", down: "c"},
		"another is down":              {voters: "abc", stopping: "a", down: "b"},
		"the node itself is down":      {voters: "abc", stopping: "a", down: "a", safe: true},
		"another is behind":            {voters: "abc", stopping: "a", unusable: "c"},
		"two voters on one node":       {voters: "abcc", stopping: "a"},
		"the bridge of a broken link":  {voters: "abc", stopping: "a", broken: "bc cb"},
		"one direction":                {voters: "abc", stopping: "a", broken: "bc"},
		"the other direction":          {voters: "abc", stopping: "a", broken: "cb"},
		"an end of a broken link":      {voters: "abc", stopping: "b", broken: "bc cb", safe: true},
		"a broken link among five":     {voters: "abcde", stopping: "a", broken: "de"},
		"a link that leaves the group": {voters: "abc", stopping: "a", broken: "cd dc", safe: true},
		"a link to a dead node":        {voters: "abcde", stopping: "a", down: "e", broken: "de", safe: true},
	} {
		nodes := quorum.Nodes{"a": nil, "b": nil, "c": nil, "d": nil, "e": nil}
		delete(nodes, tc.down)
		for link := range strings.FieldsSeq(tc.broken) {
			nodes[link[:1]] = append(nodes[link[:1]], link[1:])
		}
		group := quorum.Group{Voters: strings.Split(tc.voters, ""), Unusable: strings.Split(tc.unusable, "")}
		if got := nodes.AfterStop(group, strings.Split(tc.stopping, "")...); got.Safe() != tc.safe {
			t.Errorf("%s: got %+v, want safe to be %t", name, got, tc.safe)
		}
	}
}
