package contexts

import "testing"

func TestCommandThatAddsEtcdRepeatsTheCertificateFilesThatWereGiven(t *testing.T) {
	members := []etcdMember{{Name: "a", ClientURLs: []string{"https://one:2379"}}}

	for flags, given := range map[string]ClusterContext{
		"--ca ca.crt": {CA: "ca.crt"},
		"--ca ca.crt --cert client.crt --key 'my client.key'": {CA: "ca.crt", Cert: "client.crt", Key: "my client.key"},
	} {
		want := "tidal context add etcd --profile etcd --node a=one:2379 " + flags + " --use"
		if got := commandThatAddsEtcd("etcd", Target{ClusterContext: given}, members); got != want {
			t.Errorf("the command is %q, want %q", got, want)
		}
	}
}
