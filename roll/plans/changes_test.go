package plans_test

import (
	"testing"

	"tidal/roll/plans"
)

func TestChangeIsAcceptedByItsNameItsSectionOrTheEndOfItsPath(t *testing.T) {
	for _, tc := range []struct {
		accepted, name string
		want           bool
	}{
		{"max_payload", "max_payload", true},
		{"timezone", "TimeZone", true},
		{"jetstream", "jetstream.max_file_store", true},
		{"maxmemory", "maxmemory-policy", false},
		{"port", "cluster.port", false},
		{"pg_hba.conf", "/etc/postgresql/pg_hba.conf", true},
		{"/etc/postgresql/pg_hba.conf", "/etc/postgresql/pg_hba.conf", true},
		{"hba.conf", "/etc/postgresql/pg_hba.conf", false},
		{"/etc/nats", "/etc/nats.conf", false},
	} {
		options := plans.Options{Changes: []string{tc.accepted}}
		if got := options.AcceptsChange(tc.name); got != tc.want {
			t.Errorf("--change %s accepts %s: %t, want %t", tc.accepted, tc.name, got, tc.want)
		}
	}
}
