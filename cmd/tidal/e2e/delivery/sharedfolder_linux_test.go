package delivery_test

import (
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/fault"
)

func TestFolderThatRelease060HasDamagedIsNamed(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.editRecipe("{home}/tls/*", "{home}/tls/[bt]*")
	s.sh("ln -s .tidal/current/other.crt a/tls/other.crt")
	s.tidal(renew, fault.Degraded, "a/tls is damaged.*lead nowhere: other.crt")
	s.wantDelivered(0)

	s.sh("rm a/tls/other.crt; ln -sf .tidal/current/tls.key a/tls/tls.key")
	s.tidal(renew, fault.Degraded, "lead nowhere: tls.key.*--remove-destination")
	s.sh("cp -p --remove-destination certs/nodes/a/tls.key a/tls")
	s.tidal(renew+" --all", fault.OK, "")
}

// fuseScript precedes each script on a node. It kills the shell before the command at which the file fuse
// has counted down to 0. Every later script and reload fails too, as if tidal had died at that moment.
const fuseScript = `fuse=%s
burn() {
	read -r left <"$fuse"
	[ "$left" != 0 ] || kill -9 $$
	echo $((left - 1)) >"$fuse"
}
for program in cp mv ln rm chmod sync; do eval "$program() { burn; command $program \"\$@\"; }"; done
`

// drawnPair is a certificate with its key, which each of the two machines has.
type drawnPair struct {
	stem, dir, cluster string
	table              string // It is empty for a cluster's main certificate.
	isInRecipe         bool
}

func (p *drawnPair) path(node string) string { return node + "/" + p.dir + "/" + p.stem }

// drawnSite has two clusters on the same machines: db under tidal's authority, and team under tls.sign.
type drawnSite struct {
	*site

	random     *rand.Rand
	ca         *teamAuthority
	pairs      []*drawnPair
	baseRecipe string
	handMade   map[string]bool // It has the contents of the files that tidal has not written.
	// outsiderIsExpiring is set while a client of team that tidal cannot reach has an old certificate.
	outsiderIsExpiring bool
}

func TestDeliveriesLeaveEveryFileWholeAndHideNoExpiry(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	for seed := range tier.Seeds(t, 3, 20, 200) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			s := drawSite(t, seed)
			for range 8 {
				s.changeSomething()
				s.renewWithDrawnFault()
			}

			s.confirmOutsider(false)
			for _, cluster := range []string{"db", "team"} {
				if code := s.renewAndCheck(cluster, "", -1); code != fault.OK {
					t.Fatalf("without a fault, the renewal of %s ends with %d", cluster, code)
				}
			}
		})
	}
}

func drawSite(t *testing.T, seed uint64) *drawnSite {
	t.Helper()
	s := &drawnSite{site: newSite(t, 70*day), random: rand.New(rand.NewPCG(seed, 0)), handMade: map[string]bool{}}
	s.ca = s.newAuthority("ca", nil, 365*day)
	s.ca.issue("operator", "operator", day)
	drawDir := func() string { return []string{"tls", "tls", "ssl"}[s.random.IntN(3)] }
	s.pairs = []*drawnPair{
		{stem: "tls", dir: "tls", cluster: "db", isInRecipe: true},
		{stem: "main", dir: drawDir(), cluster: "team", isInRecipe: true},
		{stem: "peer", dir: drawDir(), cluster: "team", table: "[clusters.team.tls.certificates.peer]\nserved = ['{peer}']"},
		{stem: "app", dir: drawDir(), cluster: "team", table: "[clusters.team.tls.clients.app]\nhosts = ['a', 'b']"},
	}

	s.write("fuse.sh", fmt.Sprintf(fuseScript, s.path("fuse")))
	s.editRecipe(`install = "sh"`, `install = "cat {home}/../fuse.sh - | sh"`)
	s.editRecipe(reloadLine, s.pairs[0].reloadLine())
	team, _, _ := strings.Cut(strings.TrimPrefix(s.read("config.toml"), "version = 1"), "dir =")
	team = strings.NewReplacer("clusters.db", "clusters.team", "certs/bundle", "ca", "certs/clients/admin/tls", "operator").Replace(team)
	team += s.pairs[1].keys() + s.ca.signLine() + "\nreload_limit = '1ms'\nca_files = []\n[clusters.team.nodes]\n"

	for _, node := range []string{"a", "b"} {
		s.write(node+"/loaded/ca.crt", s.read("ca.crt"))
		s.handMade[s.read(node+"/tls/tls.crt")] = true
		for _, pair := range s.pairs[1:] {
			s.replaceByHand(pair, node)
		}
		team += fmt.Sprintf("%s = { address = %q, peer = %q }\n", node, s.serve(node, "main", "ca.crt").Listener.Addr(), s.serve(node, "peer", "ca.crt").Listener.Addr())
	}
	s.baseRecipe = s.read("config.toml") + team
	return s
}

func (p *drawnPair) reloadLine() string {
	return fmt.Sprintf(`reload = "cd {home} && test $(cat ../fuse) != 0 && test ! -e reload-fails && cp -L %s/%s.* loaded"`, p.dir, p.stem)
}

func (p *drawnPair) keys() string {
	return fmt.Sprintf("dir = '{home}/%s'\ncert_files = ['%[2]s.crt']\nkey_files = ['%[2]s.key']\n%s\n", p.dir, p.stem, p.reloadLine())
}

func (s *drawnSite) drawNode() string { return []string{"a", "b"}[s.random.IntN(2)] }

func (s *drawnSite) replaceByHand(pair *drawnPair, node string) {
	age := []time.Duration{day, 80 * day, 80 * day, 100 * day}[s.random.IntN(4)]
	s.ca.issue(pair.path(node), pair.path(node), age)
	s.handMade[s.read(pair.path(node)+".crt")] = true
	s.handMade[s.read(pair.path(node)+".key")] = true
	s.sh("cp " + pair.path(node) + ".* " + node + "/loaded")
}

func (s *drawnSite) confirmOutsider(isExpiring bool) {
	s.outsiderIsExpiring = isExpiring
	s.ca.issue("outsider", "outsider", map[bool]time.Duration{false: day, true: 80 * day}[isExpiring])
	s.tidal("certs confirm --cluster team --file "+s.path("outsider.crt")+" outsider", fault.OK, "")
}

func (s *drawnSite) changeSomething() {
	text := s.baseRecipe
	for _, pair := range s.pairs[2:] {
		pair.isInRecipe = s.random.IntN(3) > 0
		if pair.isInRecipe {
			text += pair.table + "\n" + pair.keys()
		}
	}
	s.write("config.toml", text)

	s.confirmOutsider(s.random.IntN(4) == 0)
	if s.random.IntN(2) == 0 {
		s.replaceByHand(s.pairs[1+s.random.IntN(3)], s.drawNode())
	}
}

func (s *drawnSite) renewWithDrawnFault() {
	cluster := []string{"db", "team", "team"}[s.random.IntN(3)]
	flags := []string{"", "--all"}[s.random.IntN(2)]
	fuse := -1
	switch s.random.IntN(4) {
	case 0, 1:
		fuse = s.random.IntN(300)
	case 2:
		s.write(s.drawNode()+"/reload-fails", "")
	}

	s.renewAndCheck(cluster, flags, fuse)
	s.sh("rm -f ?/reload-fails")
}

// contents reads the files that match a pattern, each of which must be readable.
func (s *drawnSite) contents(pattern string) map[string]string {
	paths, err := filepath.Glob(s.path(pattern))
	s.must(err)

	contents := map[string]string{}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		s.must(err)
		contents[strings.TrimPrefix(path, s.dir+"/")] = string(text)
	}
	return contents
}

// renewAndCheck has the rules of this test. A negative fuse kills nothing.
func (s *drawnSite) renewAndCheck(cluster, flags string, fuse int) fault.Code {
	const filesInUse, unconfirmedFiles = "[ab]/???/[a-z]*", "[ab]/???/.tidal/previous/*"
	before := s.contents(filesInUse)
	unconfirmedBefore := s.contents(unconfirmedFiles)
	s.write("fuse", strconv.Itoa(fuse)+"\n")
	code, output := s.try("certs renew --cluster " + cluster + " " + flags)
	s.t.Logf("%s %s, with the fuse at %d: exit %d\n%s", cluster, flags, fuse, code, output)

	asked := slices.DeleteFunc(slices.Clone(s.pairs), func(p *drawnPair) bool { return p.cluster != cluster || !p.isInRecipe })
	for name, former := range before {
		s.checkFile(name, former, asked)
	}
	for name, former := range unconfirmedBefore {
		isOwnBundle := cluster == "db" && filepath.Base(name) == "bundle.crt"
		if !isOwnBundle && !isFileOf(asked, name) && s.read(name) != former {
			s.t.Fatalf("%s is gone, so another delivery can no longer be undone", name)
		}
	}

	for _, pair := range s.pairs {
		for _, node := range []string{"a", "b"} {
			_, err := tls.LoadX509KeyPair(s.path(pair.path(node)+".crt"), s.path(pair.path(node)+".key"))
			s.must(err)
			if code == fault.OK && slices.Contains(asked, pair) {
				s.wantFresh(pair.path(node)+".crt", node+"/loaded/"+pair.stem+".crt")
			}
		}
	}
	if code == fault.OK && cluster == "team" && s.outsiderIsExpiring {
		s.t.Fatal("the renewal succeeds although a client's certificate is about to expire")
	}
	return code
}

func isFileOf(pairs []*drawnPair, name string) bool {
	return slices.ContainsFunc(pairs, func(p *drawnPair) bool { return strings.HasPrefix(filepath.Base(name), p.stem+".") })
}

func (s *drawnSite) checkFile(name, former string, asked []*drawnPair) {
	if s.read(name) == former {
		return
	}
	if !isFileOf(asked, name) {
		s.t.Fatalf("%s has changed, although the recipe does not name it", name)
	}
	if !s.handMade[former] {
		return
	}

	for _, original := range s.contents(filepath.Dir(name) + "/.tidal/original/*") {
		if original == former {
			return
		}
	}
	s.t.Fatalf("the original of %s is lost", name)
}
