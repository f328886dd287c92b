//go:build !race

// Go's test cache sees a new modification time of testdata in every clone, and would run
// the whole package again, which takes minutes with the race detector.

package apiserver_test

import (
	"cmp"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/apiserver/dashboard"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
)

// authorizationTable has a row for each resource or path, and a column for each kind of client. A cell has a letter for
// each allowed verb, or "-". L and W stand for list and watch across all namespaces.
const authorizationTable = "testdata/authorization.txt"

// verbOrder is the order of the letters in a cell; the table's header explains them.
const verbOrder = "glwcupdxoLW"

var verbLetters = map[string]string{
	"get": "g", "list": "l", "watch": "w", "create": "c", "update": "u", "patch": "p", "delete": "d", "deletecollection": "x",
	"post": "c", "": "o",
}

// route is one request that the server has a handler for.
type route struct {
	method, path string
	row, verb    string // in the table
}

var (
	routeParameter = regexp.MustCompile(`\{[^}]*\}`)
	versionPath    = regexp.MustCompile(`^/apis/[^/]+(/[^/]+)?/?$`)
	openAPIPath    = regexp.MustCompile(`^/openapi/v3/.+`)
)

// routesOf returns every route of s, with objects named "default" in the namespace default.
func routesOf(t *testing.T, s *apiservertest.Server) (all []route) {
	routes, patterns := s.API.Routes()
	for _, pattern := range patterns {
		method, path, ok := strings.Cut(pattern, " ")
		if !ok {
			routes = append(routes, [2]string{http.MethodGet, pattern})
			method, path = http.MethodPost, pattern
		}
		routes = append(routes, [2]string{method, path})
	}
	parser := request.RequestInfoFactory{APIPrefixes: sets.NewString("api", "apis"), GrouplessAPIPrefixes: sets.NewString("api")}
	namespaced := sets.New("namespaces") // a role in a namespace covers the Namespace itself
	for _, r := range routes {
		path := routeParameter.ReplaceAllString(strings.TrimSuffix(r[1], "{$}"), "default")
		info := must.Get(parser.NewRequestInfo(must.Get(http.NewRequest(r[0], path, nil))(t)))(t)
		row := openAPIPath.ReplaceAllString(versionPath.ReplaceAllString(path, "/apis/*"), "/openapi/v3/*")
		if info.IsResourceRequest {
			row = strings.TrimSuffix(schema.GroupResource{Group: info.APIGroup, Resource: info.Resource}.String()+"/"+info.Subresource, "/")
		}
		if strings.Contains(r[1], "{namespace}") {
			namespaced.Insert(row)
		}
		if verbLetters[info.Verb] == "" {
			t.Errorf("%s %s: the table has no letter for the verb %q", r[0], r[1], info.Verb)
		}
		all = append(all, route{r[0], path, row, verbLetters[info.Verb]})
	}
	for i, r := range all {
		if namespaced.Has(r.row) && (r.verb == "l" || r.verb == "w") && !strings.Contains(r.path, "/namespaces/default") {
			all[i].verb = strings.ToUpper(r.verb)
		}
	}
	return all
}

// bearer adds a token to each request.
type bearer struct {
	token string
	next  http.RoundTripper
}

func (b bearer) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+b.token)
	return b.next.RoundTrip(r)
}

// authorized reports whether c gets past authentication and authorization. Writes are dry runs.
func authorized(t *testing.T, c *http.Client, method, path string) bool {
	r := must.Get(http.NewRequestWithContext(t.Context(), method, "http://localhost"+path+"?dryRun=All&seconds=1", nil))(t)
	r.Header.Set("Content-Type", "application/json")
	response := must.Get(c.Transport.RoundTrip(r))(t)
	defer response.Body.Close()
	if !strings.Contains(path, "/watch/") {
		_, _ = io.Copy(io.Discard, response.Body) // or the handler logs a broken connection
	}
	return response.StatusCode != http.StatusUnauthorized && response.StatusCode != http.StatusForbidden
}

// columnClients returns a client for each of the table's columns. "pod" has the token of a ServiceAccount without a
// role. "view" and "edit" have those ClusterRoles in the namespace default. "node" is a worker node without pods, and
// "admin" is in system:masters.
func columnClients(t *testing.T, s *apiservertest.Server) (names []string, clients map[string]*http.Client) {
	token := must.Get(s.Client("").CoreV1().ServiceAccounts("default").CreateToken(t.Context(), "robot", tokenRequestFor(createRobotPod(t, s)), createOptions))(t)
	s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", Annotations: map[string]string{pki.MachineAnnotation: "id"}}})
	h := s.API.Handler(nil)
	clients = map[string]*http.Client{
		"anonymous": clientAs(h, &user.DefaultInfo{Name: user.Anonymous, Groups: []string{user.AllUnauthenticated}}),
		"pod":       {Transport: bearer{token.Status.Token, s.HTTP().Transport}},
		"node":      clientAs(h, &user.DefaultInfo{Name: "system:node:n2", UID: "id", Groups: []string{user.NodesGroup, user.AllAuthenticated}}),
		"admin":     clientAs(h, administrator),
	}
	for _, role := range []string{"view", "edit"} {
		s.Must(roleBinding("ClusterRole", role, role))
		clients[role] = clientAs(h, &user.DefaultInfo{Name: role, Groups: []string{user.AllAuthenticated}})
		must.EventuallySucceed(t, time.Minute, "the role is aggregated", func() error {
			_, err := impersonate(t, s, role).CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{})
			return err
		})
	}
	must.EventuallySucceed(t, time.Minute, "edit has its own rules too", func() error {
		_, err := impersonate(t, s, "edit").CoreV1().Secrets("default").List(t.Context(), metav1.ListOptions{})
		return err
	})
	return []string{"anonymous", "pod", "view", "edit", "node", "admin"}, clients
}

// Every route is requested as six kinds of client, and the allowed verbs are compared with authorizationTable. A new
// route therefore fails the test until the table states who can use it.
func TestAuthorizationOfEveryRoute(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, echo{}, apiservertest.WithDashboard(dashboard.Handler))
	columns, clients := columnClients(t, s)
	// allowed[row][column][verb]
	allowed := map[string]map[string]map[string]bool{}
	for _, r := range routesOf(t, s) {
		if allowed[r.row] == nil {
			allowed[r.row] = map[string]map[string]bool{}
		}
		elsewhere := strings.Replace(r.path, "/namespaces/default", "/namespaces/other", 1)
		for _, who := range columns {
			var ok bool
			if who == "admin" { // admission forbids deleting the namespace default
				if ok = authorized(t, clients[who], r.method, elsewhere); !ok {
					t.Errorf("the administrator cannot %s %s", r.method, elsewhere)
				}
			} else {
				ok = authorized(t, clients[who], r.method, r.path)
			}
			if ok && elsewhere != r.path && who != "admin" && who != "node" && authorized(t, clients[who], r.method, elsewhere) {
				t.Errorf("%s can %s %s", who, r.method, elsewhere)
			}
			if allowed[r.row][who] == nil {
				allowed[r.row][who] = map[string]bool{}
			}
			if before, seen := allowed[r.row][who][r.verb]; seen && before != ok {
				t.Errorf("%s %s by %s: authorized is %t, unlike another route of its row", r.method, r.path, who, ok)
			}
			allowed[r.row][who][r.verb] = ok
		}
	}
	got := sets.New[string]()
	for row, byColumn := range allowed {
		for _, who := range columns {
			verbs := slices.DeleteFunc(strings.Split(verbOrder, ""), func(verb string) bool { return !byColumn[who][verb] })
			row += " " + cmp.Or(strings.Join(verbs, ""), "-")
		}
		got.Insert(row)
	}
	want := sets.New[string]()
	for line := range strings.Lines(string(must.Get(os.ReadFile(authorizationTable))(t))) {
		if line, _, _ = strings.Cut(line, "#"); strings.TrimSpace(line) != "" {
			want.Insert(strings.Join(strings.Fields(line), " "))
		}
	}
	for _, row := range sets.List(got.Difference(want)) {
		t.Errorf("observed, but not in %s: %s", authorizationTable, row)
	}
	for _, row := range sets.List(want.Difference(got)) {
		t.Errorf("in %s, but not observed: %s", authorizationTable, row)
	}
}
