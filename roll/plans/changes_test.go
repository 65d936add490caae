package plans_test

import (
	"slices"
	"testing"

	"tidal/roll/pending"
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

func TestPlanKeepsTheSettingsOfAnAcceptedFileAndRefusesTheRest(t *testing.T) {
	changes := []pending.Change{
		{File: "/etc/a.conf", Settings: []string{"limit", "password"}},
		{File: "/etc/b.conf", Settings: []string{"port"}},
		{File: "/etc/c.conf", Settings: []string{"limit"}, HasUnnamedPart: true},
		{File: "/usr/d.service", Settings: []string{"User"}, MadeBy: pending.ByPackage},
	}
	options := plans.Options{Changes: []string{"limit", "b.conf"}}
	if got := pending.NamesOf(options.Unaccepted(changes)); !slices.Equal(got, []string{"/etc/c.conf", "password"}) {
		t.Errorf("the operator must still name %q", got)
	}

	options.AcceptChanges(changes)
	if want := []string{"limit", "b.conf", "password", "port", "/etc/c.conf", "User"}; !slices.Equal(options.Changes, want) {
		t.Errorf("the plan keeps %q, want %q", options.Changes, want)
	}
}
