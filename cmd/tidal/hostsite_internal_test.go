//go:build linux

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// The stand-ins for the programs that reach and start a host. A host has its own network, /etc and /var/lib.
const (
	sshStandIn = `while [ "$1" != -- ]; do shift; done
cd "$HOME/$2" && [ -e enter ] || exit 255
shift 2
exec $(cat enter) unshare --mount sh -ec 'mount --bind etc /etc; mount --bind lib /var/lib; exec "$@"' sh "$@"`
	systemctlStandIn = `case $1 in
cat) ;;
show) cat /etc/state ;;
enable) echo active >/etc/state ;;
*) exit 1 ;;
esac`
	serviceStandIn = `until grep -qx active /etc/state; do sleep 0.1; done
install -D "$HOME/bin/tidal" /var/lib/tidal/bin/tidal
exec /var/lib/tidal/bin/tidal serve --config /etc/tidal/tidal.toml --disk-ballast 1MiB`
)

// hostSite is a site of real processes.
type hostSite struct {
	*site

	variables map[string]string // of its command lines
}

// newHostSite creates the cluster on the hosts $a, $b and $c, and leaves $d and $e free. $OLD_ETCD has a key, and $NEW_ETCD is empty.
func newHostSite(t *testing.T) *hostSite {
	t.Helper()
	rig.Need(t, "unshare")
	ids := []string{"a", "b", "c", "d", "e"}
	network := rig.NewNetwork(t, len(ids))
	s := &hostSite{site: &site{T: t, dir: t.TempDir(), members: map[string]string{}, machines: map[string]*siteMachine{}}}
	s.run = s.runProcess
	s.variables = map[string]string{"OLD_ETCD": s.startEtcd(), "NEW_ETCD": s.startEtcd()}
	s.check(rig.Run(rig.Foreign(t, "etcdctl"), "--endpoints", s.variables["OLD_ETCD"], "put", "old", "value"))
	for name, script := range map[string]string{"ssh": sshStandIn, "systemctl": systemctlStandIn, "runuser": `shift 3; exec "$@"`, "journalctl": ""} {
		s.write("bin/"+name, "#!/bin/sh\n"+script)
	}
	s.check(os.Symlink(rig.Binary(t), filepath.Join(s.dir, "bin", "tidal")))
	for i, id := range ids {
		s.bootHost(id, network.Address(i), network.Enter(i))
	}
	s.do("cluster create x a=$a b=$b c=$c --dir DIR/certs --allow example.com")
	s.do("tables create orders --history 1h")
	s.do("certs issue client shop=writer --table orders")
	return s
}

func (s *hostSite) write(name, text string) {
	path := filepath.Join(s.dir, name)
	s.check(os.MkdirAll(filepath.Dir(path), 0o700))
	s.check(os.WriteFile(path, []byte(text+"\n"), 0o700))
}

func (s *hostSite) startEtcd() (url string) {
	ports, err := harness.ReservePorts(2, s.Cleanup)
	s.check(err)
	member := serverconfig.Etcd{Name: "etcd", Data: s.TempDir(), ClientURL: "http://" + ports[0], PeerURL: "http://" + ports[1]}
	rig.LaunchForeign(s.T, rig.Foreign(s.T, "etcd"), member.Args()...)
	etcdctl := rig.Foreign(s.T, "etcdctl")
	rig.Eventually(s.T, rig.Patience, func() error { return rig.Run(etcdctl, "--endpoints", member.ClientURL, "endpoint", "health") })
	return member.ClientURL
}

func (s *hostSite) bootHost(id, address string, enter []string) {
	s.variables[id] = address
	s.members[id] = "https://" + address + ":8433"
	s.write(address+"/enter", strings.Join(enter, " "))
	s.write(address+"/etc/passwd", "tidal:x:0:0::/:/bin/sh")
	s.write(address+"/etc/group", "tidal:x:0:")
	s.write(address+"/etc/state", "inactive")
	s.check(os.MkdirAll(filepath.Join(s.dir, address, "lib", "tidal"), 0o700))
	service := rig.StartBackground(s.T, s.command("ssh", "--", address, "sh", "-ec", serviceStandIn))
	s.machines[id] = &siteMachine{powerOff: func() {
		s.check(service.Cmd.Process.Kill())
		s.check(os.Remove(filepath.Join(s.dir, address, "enter")))
	}}
}

func (s *hostSite) command(program string, args ...string) *exec.Cmd {
	bin := filepath.Join(s.dir, "bin")
	cmd := exec.Command(filepath.Join(bin, program), args...)
	cmd.Env = []string{"HOME=" + s.dir, "PATH=" + bin + ":" + os.Getenv("PATH")}
	return cmd
}

func (s *hostSite) runProcess(args []string) (code int, said string) {
	for i, arg := range args {
		args[i] = os.Expand(arg, func(name string) string { return s.variables[name] })
	}
	cmd := s.command("tidal", args...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		s.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), string(out)
}

// prepareProcesses gives node b a previous binary, and lets shop read an empty table.
func prepareProcesses(s *site) {
	rig.MarkedBinary(s.T, filepath.Join(s.dir, "next"), "proctest-release-B", "1-5")
	s.do("roll --binary DIR/next --only b --settle 1s --yes")
	s.do("tables create empty --history 1h")
	s.do("rows list empty --endpoint https://$a:8433 --ca DIR/certs/bundle.crt --cert DIR/certs/clients/shop/tls.crt --key DIR/certs/clients/shop/tls.key")
}

func TestChangesWithOtherProcessesRefuseOrWarnOrDoNoHarmWithANodeDown(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	newHostSite(t).walk(walk{prepareProcesses, processChanges()})
}
