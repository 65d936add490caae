package etcd_test

import (
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
)

func TestRollOfEtcdLoadsOnlyNamedChanges(t *testing.T) {
	c := site.StartEtcd(t)
	c.DescribeUnits(t)
	variables := func(s *foreign.Service) string { return s.EnvironmentFile }
	authorities := func(s *foreign.Service) string { return c.TLSFiles(s).CA }
	_, otherCertificate, _ := c.Files(c.All[0])

	c.CheckChanges(t, "etcd",
		site.Edit{File: variables, Line: "ETCD_QUOTA_BACKEND_BYTES=4294967296", Name: "quota-backend-bytes"},
		site.Edit{File: variables, Line: "ETCD_MAX_REQUEST_BYTES=1000", Name: "max-request-bytes"},
		site.Edit{File: c.UnitFile, Line: "LimitNOFILE=100", Name: "LimitNOFILE"},
		site.Edit{File: authorities, Line: foreign.ReadFile(t, otherCertificate), Name: filepath.Base(authorities(c.All[0]))},
	)

	c.ReaderOfPage(t).FollowPage("systems/start.md", "Change a setting")
	c.ExpectNothingPending(t)
}
