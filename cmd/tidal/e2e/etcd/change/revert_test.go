package change_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tidal/cmd/tidal/e2e/etcd/fleet"
)

func TestRevertBringsBackANamespacesObjectsAfterTheirCompaction(t *testing.T) {
	c := fleet.StartTidal(t, fleet.MutualTLS)
	s, etcd := startAPIServer(t, c.Site, "--etcd-compaction-interval=2s"), c.Client(c.URLs()...)
	kubectl := func(args ...string) string {
		return fleet.Run(t, append([]string{
			fleet.Tool(t, "kubectl"), "--kubeconfig=/dev/null", "--cache-dir=" + t.TempDir(), "--server=" + s.url, "--token=" + s.token,
			"--certificate-authority=" + c.ClientFiles().CA, "--namespace=shop",
		}, args...)...)
	}
	const kinds = "configmaps,secrets,deployments,services,serviceaccounts"
	list := func() string { // a revert writes new revisions
		return regexp.MustCompile(`(?m)^ *resourceVersion: .*\n`).ReplaceAllString(kubectl("get", kinds, "-o", "yaml"), "")
	}
	kubectl("create", "namespace", "shop")
	for i := range 3 {
		kubectl("create", "configmap", fmt.Sprint("settings-", i), "--from-literal=color=blue")
	}
	kubectl("create", "secret", "generic", "password", "--from-literal=word=secret")
	kubectl("create", "serviceaccount", "robot")
	kubectl("create", "deployment", "web", "--image=web")
	kubectl("create", "service", "clusterip", "web", "--tcp=80:8080")
	before, then := list(), time.Now().Format(time.RFC3339Nano)
	good, err := etcd.Get(t.Context(), "/registry/secrets/shop/password")
	fleet.Must(t, err)

	kubectl("delete", kinds, "--all")
	fleet.Await(t, "the compaction", func(ctx context.Context) error {
		_, err = etcd.Get(ctx, "/", clientv3.WithRev(good.Header.Revision))
		if errors.Is(err, rpctypes.ErrCompacted) {
			return nil
		}
		return errors.Join(err, errors.New("the objects can still be read"))
	})
	<-time.After(2*time.Minute + 10*time.Second) // a table that keeps nothing has freed its past by then, and nothing shows that this one has not
	if left := list(); strings.Contains(left, "name:") {
		t.Fatalf("after the delete:\n%s", left)
	}
	t.Log(c.Run("rows", "log", "etcd", "--prefix", "/registry/secrets/shop/"))
	for _, resource := range []string{"configmaps", "secrets", "deployments", "services/specs", "serviceaccounts"} {
		c.Run("rows", "revert", "etcd", "--prefix", "/registry/"+resource+"/shop/", "--to", then, "--yes")
	}
	if after := list(); after != before || strings.Count(after, "uid:") != 7 {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}
