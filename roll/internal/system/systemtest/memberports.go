package systemtest

import (
	"net"
	"regexp"
	"strings"
	"testing"

	"tidal/roll/internal/system"
)

// Rewrite replaces each match of a regular expression in all answers.
func (r *Recording) Rewrite(pattern, replacement string) {
	for query, answer := range r.Answers {
		answer.Value = regexp.MustCompile(pattern).ReplaceAll(answer.Value, []byte(replacement))
		r.Answers[query] = answer
	}
}

// ExpectMemberPorts compares the advertised addresses between members of a node with want. "?" stands for an error.
func ExpectMemberPorts(t *testing.T, cluster system.Cluster, node, want string) {
	t.Helper()
	source, knowsPorts := cluster.(system.MemberTLS)
	if !knowsPorts {
		t.Fatal("the profile knows no ports between members")
	}

	ports, err := source.MemberPorts(t.Context(), node)
	var texts []string
	for _, port := range ports {
		texts = append(texts, net.JoinHostPort(port.AdvertisedHost, port.Port))
	}
	if err != nil {
		texts = append(texts, "?")
	}

	if got := strings.Join(texts, " "); got != want {
		t.Errorf("node %s has the ports %q, want %q: %v", node, got, want, err)
	}
}
