package apiserver

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/emicklei/go-restful/v3"
)

// The router caches the choices of go-restful's CurlyRouter. Both must agree on random requests.
func TestTheRouterChoosesAsTheLibraryDoes(t *testing.T) {
	t.Parallel()
	service := new(restful.WebService).Path("/api").Consumes("application/json").Produces("application/json")
	for _, path := range []string{"pods", "watch/pods", "pods/{name}", "pods/{name}/status", "pods/{name}/proxy/{path:*}"} {
		for _, method := range []string{http.MethodGet, http.MethodPut} {
			service.Route(service.Method(method).Path(path).To(func(*restful.Request, *restful.Response) {}))
		}
	}
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(of ...string) string { return of[random.IntN(len(of))] }
	ours, services := &router{}, []*restful.WebService{service}
	for range 20_000 {
		path := "/api/" + pick("pods", "watch", "a")
		for range random.IntN(4) {
			path += "/" + pick("pods", "status", "proxy", "a", "b", "*", "")
		}
		r := httptest.NewRequest(pick(http.MethodGet, http.MethodPut, http.MethodPost), path, nil)
		r.Header.Set("Accept", pick("application/json", "text/html"))
		r.Header.Set("Content-Type", pick("application/json", "text/html", ""))
		r.ContentLength = random.Int64N(2)
		_, got, gotErr := ours.SelectRoute(services, r)
		_, want, wantErr := restful.CurlyRouter{}.SelectRoute(services, r)
		if fmt.Sprint(gotErr) != fmt.Sprint(wantErr) || wantErr == nil && got.String() != want.String() {
			t.Fatalf("%s %s %v: %v, %v; want %v, %v", r.Method, path, r.Header, got, gotErr, want, wantErr)
		}
	}
	// The service has 10 routes. This check shows that the comparison has exercised the cache.
	if ours.cache.Len() < 10 {
		t.Errorf("%d routes are cached, want at least 10", ours.cache.Len())
	}
}
