package backup_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// nodeWithTable returns a running cluster of one node.
func nodeWithTable(t *testing.T) *rig.Cluster {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	c.ExpectOutput(t, 0, "", "tables", "create", "app", "--history", "manual")
	c.ExpectOutput(t, 0, "", "rows", "put", "app", "key", "precious")
	return c
}

// expectAnswer runs `tidal backup` in the cluster's folder.
func (s *archiveSite) expectAnswer(t *testing.T, code int, says string, args ...string) {
	t.Helper()
	cmd := s.command(t, args...)
	cmd.Dir = s.c.Dir
	out := expectCode(t, code, cmd)
	if !strings.Contains(out, says) {
		t.Errorf("%v: want %q in\n%s", args, says, out)
	}
}

func TestBucketsWorkOrCommandsNameTheCause(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c, m := nodeWithTable(t), newS3Mock(writeOnly())
	server := httptest.NewServer(m)
	defer server.Close()
	site := &archiveSite{c: c, env: s3Env(server.URL)}
	const file, archive = "s3://backups/full.gz", "s3://backups/prod"
	site.expectAnswer(t, 0, "cannot tell whether", c.AsAdmin("create", file, "--no-encryption")...)
	site.expectAnswer(t, 7, "exists", c.AsAdmin("create", file, "--no-encryption")...)

	m.setFault(func(w http.ResponseWriter, r *http.Request) bool { return r.URL.RawQuery != "" && writeOnly()(w, r) })
	site.expectAnswer(t, 0, "", "verify", file)
	site.expectAnswer(t, 3, "AccessDenied", "verify", archive)

	m.setFault(answering(403, s3Document("InvalidObjectState"), "GET"))
	site.expectAnswer(t, 3, "thaw", "verify", file)

	m.setFault(answering(413, "", "PUT"))
	site.expectAnswer(t, 3, "client_max_body_size", c.AsAdmin("create", file+"2", "--no-encryption")...)
	site.expectAnswer(t, 3, "client_max_body_size", c.AsAdmin("run", archive, "--no-encryption")...)

	m.setFault(answering(404, "no route"))
	site.expectAnswer(t, 3, "gateway", c.AsAdmin("create", file+"2", "--no-encryption")...)
	site.expectAnswer(t, 3, "gateway", c.AsAdmin("run", archive, "--no-encryption")...)
	site.expectAnswer(t, 3, "gateway", "status", archive)

	m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if !r.URL.Query().Has("versions") {
			return false
		}
		var marker string
		for _, key := range []string{"prod/" + strings.Repeat("ab", 16) + "/20270101T000000Z-abcdefgh/base.json", "prod/x"} {
			if strings.HasPrefix(key, r.URL.Query().Get("prefix")) {
				marker += "<DeleteMarker><Key>" + key + "</Key><IsLatest>true</IsLatest></DeleteMarker>"
			}
		}
		fmt.Fprintf(w, "<ListVersionsResult>%s</ListVersionsResult>", marker)
		return true
	})
	site.expectAnswer(t, 3, "delete markers", "status", archive)
	site.expectAnswer(t, 3, "delete markers", "verify", archive+"/x")
	site.expectAnswer(t, 3, "there is no archive", "status", "s3://backups/pro")
	site.expectAnswer(t, 3, "there is no archive", "status", "s3://backups")
}

func TestRemoteLookingPathIsReadButWrittenOnlyOnInsistence(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := nodeWithTable(t)
	site := &archiveSite{c: c, location: c.Dir + "/vault:archive", key: c.Dir + "/backup.key"}
	recipient, err := c.Command(t, "backup", "keygen", site.key).Output()
	succeed(t, err)
	site.recipient = strings.TrimSpace(string(recipient))
	site.startArchiver(t).stop(t)
	site.expectAnswer(t, 0, "", "verify", "vault:archive", "--identity", site.key)
	site.expectAnswer(t, 2, "./vault:archive", c.AsAdmin("run", "vault:archive", "--no-encryption")...)
	site.expectAnswer(t, 2, "looks remote", c.AsAdmin("create", "vault:full.gz")...)
	site.expectAnswer(t, 3, "looks remote", "verify", "vault:full.gz")
	succeed(t, os.Mkdir(c.Dir+"/~", 0o700))
	site.expectAnswer(t, 2, "expanded", c.AsAdmin("create", "~/full.age", "--recipient", site.recipient)...)
	for _, name := range []string{"./~/full.age", "./vault:full.age", "full-2027-01-12T14:05.age"} {
		site.expectAnswer(t, 0, "", c.AsAdmin("create", name, "--recipient", site.recipient)...)
		site.expectAnswer(t, 0, "", "verify", strings.TrimPrefix(name, "./"), "--identity", site.key)
	}
}

func TestLockedArchiveComesBackAfterItWasDeleted(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c, ctx := nodeWithTable(t), t.Context()
	site := newArchiveSite(t, c)
	site.location = "s3://locked/prod"
	s3, err := minio.New(strings.TrimPrefix(site.env["AWS_ENDPOINT_URL"], "http://"), &minio.Options{Creds: credentials.NewStaticV4("id", "secret", "")})
	succeed(t, err)
	succeed(t, s3.MakeBucket(ctx, "locked", minio.MakeBucketOptions{ObjectLocking: true}))
	succeed(t, s3.SetObjectLockConfig(ctx, "locked", new(minio.Compliance), new(uint(30)), new(minio.Days)))
	checkStoreAndRaces(t, (&archiveSite{location: "s3://locked/suite", env: site.env}).store(t))
	site.startArchiver(t).stop(t)

	for object := range s3.ListObjectsIter(ctx, "locked", minio.ListObjectsOptions{Prefix: "prod/", Recursive: true}) {
		succeed(t, s3.RemoveObject(ctx, "locked", object.Key, minio.RemoveObjectOptions{}))
	}
	restore := c.AsAdmin("restore", site.location, "--identity", site.key, "--table", "app", "--as", "back")
	site.expectAnswer(t, 3, "delete markers", "status", site.location)
	site.expectAnswer(t, 3, "delete markers", restore...)

	for version := range s3.ListObjectsIter(ctx, "locked", minio.ListObjectsOptions{Prefix: "prod/", Recursive: true, WithVersions: true}) {
		if version.IsDeleteMarker {
			succeed(t, s3.RemoveObject(ctx, "locked", version.Key, minio.RemoveObjectOptions{VersionID: version.VersionID}))
		}
	}
	site.expectAnswer(t, 0, "", restore...)
	c.ExpectOutput(t, 0, "precious", "rows", "get", "back", "key")
}
