package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	natsclient "github.com/nats-io/nats.go"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file uses a server as the applications do. It publishes to none of their subjects, and asks the server for the
// rights of each login instead.

// subjectOfUserInfo came with NATS 2.10. A user needs the right to publish there.
const subjectOfUserInfo = "$SYS.REQ.USER.INFO"

// userInfo is the answer on subjectOfUserInfo.
type userInfo struct {
	Data struct {
		Account     string                 `json:"account"`
		Permissions map[string]permissions `json:"permissions"`
	} `json:"data"`
}

// permissions limit one verb. Without any allowed subject, all are allowed.
type permissions struct {
	Allow []string `json:"allow"`
	Deny  []string `json:"deny"`
}

// UseAsApplications implements system.Inspectable.
func (c *cluster) UseAsApplications(ctx context.Context, id string) facts.Set {
	var set facts.Set
	for _, login := range c.recipe.Logins() {
		opened, err := connectAs(ctx, &c.recipe, c.recipe.Node(id), login)
		set.AddAttempt(system.KindLogins, login.FactName(), err)
		if err != nil {
			continue
		}

		asking, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
		info, err := request[userInfo](asking, opened, subjectOfUserInfo, nil)
		cancel()
		opened.close()

		c.addRights(&set, login.Name(), system.Read(info, err))
	}
	return set
}

func connectAs(ctx context.Context, recipe *system.Recipe, node system.Node, login system.Login) (*session, error) {
	// The variables of tidal's own login must not reach the server in the name of an application.
	variables := map[string]string{"NATS_USER": login.User, "NATS_PASSWORD": login.Password}
	if strings.HasSuffix(login.Credentials, ".nk") {
		variables["NATS_NKEY"] = login.Credentials
	} else {
		variables["NATS_CREDS"] = login.Credentials
	}
	for _, name := range []string{"NATS_CA", "NATS_CERT", "NATS_KEY"} {
		variables[name] = recipe.Getenv(name)
	}

	ofApplication := *recipe
	ofApplication.Getenv = func(name string) string { return variables[name] }
	if login.Cert != "" {
		ofApplication.Cert, ofApplication.Key = login.Cert, login.Key
	}

	opened, err := connectTo(ctx, &ofApplication, node)
	if refused, isRefused := errors.AsType[*refusedLoginError](err); isRefused {
		return nil, refused.cause // The advice is about tidal's own login.
	}
	return opened, err
}

// addRights adds each right that any server has shown for a login, so that a wider right is no loss.
func (c *cluster) addRights(set *facts.Set, login string, info system.Reading[userInfo]) {
	if errors.Is(info.Err, natsclient.ErrPermissionViolation) || errors.Is(info.Err, natsclient.ErrNoResponders) {
		set.AddUnread("rights of "+login, fmt.Errorf("they need NATS 2.10, and that login must be allowed to ask %s", subjectOfUserInfo))
		return
	}
	if info.Err != nil {
		set.AddUnread("rights of "+login, info.Err)
		return
	}

	granted := info.Value.Data.Permissions
	set.Add(system.KindLogins, "the access of "+login+" to the account "+info.Value.Data.Account)

	for _, known := range c.rights.noteAndList(login, granted) {
		var failure error
		if !granted[known.verb].include(known) {
			failure = errors.New("its permissions are narrower")
		}
		set.AddAttempt(system.KindLogins, "the right of "+login+" to "+known.String(), failure)
	}
}

// right is the permission to publish or to subscribe to some subjects.
type right struct {
	verb, subject string
	// exceptions has the denied subjects, with spaces between them.
	exceptions string
}

func (r right) String() string {
	if r.exceptions == "" {
		return r.verb + " to " + r.subject
	}
	return r.verb + " to " + r.subject + " except " + r.exceptions
}

// include reports whether the permissions allow all that a right allows.
func (p permissions) include(wanted right) bool {
	isAllowed := len(p.Allow) == 0 || slices.ContainsFunc(p.Allow, func(allowed string) bool { return covers(allowed, wanted.subject) })

	return isAllowed && !slices.ContainsFunc(p.Deny, func(denied string) bool {
		wasDenied := slices.ContainsFunc(strings.Fields(wanted.exceptions), func(exception string) bool { return covers(exception, denied) })
		return !wasDenied && overlaps(denied, wanted.subject)
	})
}

// covers reports whether a pattern matches each subject that another one matches.
func covers(pattern, other string) bool {
	own, theirs := strings.Split(pattern, "."), strings.Split(other, ".")
	for i, token := range own[:min(len(own), len(theirs))] {
		if token == ">" {
			return true
		}
		if token != theirs[i] && (token != "*" || theirs[i] == ">") {
			return false
		}
	}
	return len(own) == len(theirs)
}

// overlaps reports whether some subject matches both patterns.
func overlaps(pattern, other string) bool {
	own, theirs := strings.Split(pattern, "."), strings.Split(other, ".")
	for i, token := range own[:min(len(own), len(theirs))] {
		if token == ">" || theirs[i] == ">" {
			return true
		}
		if token != theirs[i] && token != "*" && theirs[i] != "*" {
			return false
		}
	}
	return len(own) == len(theirs)
}

// rightsMemory has the rights that the servers have shown. It is safe for concurrent use.
type rightsMemory struct {
	mu      sync.Mutex
	byLogin map[string][]right
}

// noteAndList adds the rights in some permissions, and returns all that are known of that login.
func (m *rightsMemory) noteAndList(login string, granted map[string]permissions) []right {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.byLogin == nil {
		m.byLogin = map[string][]right{}
	}

	for _, verb := range []string{"publish", "subscribe"} {
		subjects := granted[verb].Allow
		if len(subjects) == 0 {
			subjects = []string{">"}
		}

		exceptions := strings.Join(slices.Sorted(slices.Values(granted[verb].Deny)), " ")
		for _, subject := range subjects {
			if next := (right{verb: verb, subject: subject, exceptions: exceptions}); !slices.Contains(m.byLogin[login], next) {
				m.byLogin[login] = append(m.byLogin[login], next)
			}
		}
	}
	return slices.SortedFunc(slices.Values(m.byLogin[login]), func(a, b right) int { return cmp.Compare(a.String(), b.String()) })
}
