package nats_test

import (
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
)

func TestRollOfNATSLoadsOnlyNamedChanges(t *testing.T) {
	c := site.StartNATS(t)
	c.DescribeUnits(t)
	config := func(s *foreign.Service) string { return filepath.Join(c.Dir, s.ID+".conf") }

	c.CheckChanges(t, "nats",
		site.Edit{File: config, Line: "max_payload: 2MB", Name: "max_payload"},
		site.Edit{File: config, Line: "authorization { token: secret }", Name: "authorization.token"},
		site.Edit{File: func(s *foreign.Service) string { return s.EnvironmentFile }, Line: "GOMEMLIMIT=1MiB", Name: "GOMEMLIMIT"},
	)

	c.ReaderOfPage(t, "--cluster etcd", "--cluster nats", "quota-backend-bytes", "max_payload").FollowPage("systems/start.md", "Change a setting")
	c.ExpectNothingPending(t)
}
