package patroni

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// switchoverAPI stands in for the route /switchover of a Patroni with the password op:secret. It opens no socket.
type switchoverAPI struct{ requests []string }

func (api *switchoverAPI) RoundTrip(request *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(request.Body)
	response := httptest.NewRecorder()
	user, password, _ := request.BasicAuth()
	switch {
	case user != "op" || password != "secret":
		response.WriteHeader(http.StatusUnauthorized)
	case strings.Contains(string(body), `"leader":""`):
		response.WriteHeader(http.StatusBadRequest)
	default:
		api.requests = append(api.requests, request.URL.Hostname()+" "+string(body))
	}
	return response.Result(), err
}

func withSwitchoverAPI(t *testing.T, recording, login string) (system.Cluster, *switchoverAPI) {
	t.Helper()
	api := &switchoverAPI{}
	recorded := replay(systemtest.Load(t, "4.1.5/"+recording)).(*cluster)
	recorded.client = &client{recipe: system.Recipe{HTTP: &http.Client{Transport: api}, Getenv: func(string) string { return login }}}
	return recorded, api
}

func TestSwitchoverNamesItsCandidateAndHappensOnlyIfTheRulesAllowIt(t *testing.T) {
	for _, c := range []struct {
		recording, node string
		request, err    string
	}{
		{"healthy", "a", `127.0.0.11 {"leader":"a","candidate":"b"}`, ""},
		{"healthy", "b", "", ""},
		{"b-cannot-log-in", "a", `127.0.0.11 {"leader":"a","candidate":"c"}`, ""},
		{"b-cannot-log-in", "b", "", ""},
		{"paused", "a", "", "Patroni is paused"},
		{"strict-hangs", "a", "", "no member can take over"},
	} {
		recorded, api := withSwitchoverAPI(t, c.recording, "op:secret")
		err := recorded.HandOver(t.Context(), system.HandoverRequest{Leader: c.node, Preferred: []string{"b", "c"}})

		hasWantedError := (err == nil && c.err == "") || (err != nil && c.err != "" && strings.Contains(err.Error(), c.err))
		if got := strings.Join(api.requests, "; "); got != c.request || !hasWantedError {
			t.Errorf("%s, node %s: Patroni got %q, and the error is %v", c.recording, c.node, got, err)
		}
	}
}

func TestPasswordIsTriedWithoutASwitchover(t *testing.T) {
	for login, isAccepted := range map[string]bool{"op:secret": true, "op:wrong": false, "": false} {
		recorded, api := withSwitchoverAPI(t, "healthy", login)
		if err := recorded.CheckHandover(t.Context(), "a"); (err == nil) != isAccepted || len(api.requests) > 0 {
			t.Errorf("%q: Patroni got %q, and the error is %v", login, api.requests, err)
		}
	}
}
