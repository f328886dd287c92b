//go:build integration

package dashboard_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/kubernetes/scheme"
	fakecorev1 "k8s.io/client-go/kubernetes/typed/core/v1/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/dashboard"
	"github.com/troupe-sh/troupe/apiserver/dashboard/sessions"
)

// TestSignInWithABrowser covers the script, the forms and the cookie. Package apiserver tests authentication. browse
// (browser_test.go) starts Chromium, and b.until waits for a script to be true. admin is the user ann. Opening the
// one-time link must not use it up; only its button does.
func TestSignInWithABrowser(t *testing.T) {
	w, client := busyWorld(t), &fakecorev1.FakeCoreV1{Fake: &clienttesting.Fake{}}
	client.AddReactor("*", "*", clienttesting.ObjectReaction(clienttesting.NewObjectTracker(scheme.Scheme, scheme.Codecs.UniversalDecoder())))
	read := func(ctx context.Context, key api.Key) (api.Object, error) {
		return client.Secrets(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	}
	store := &sessions.Store{Secrets: client.Secrets(metav1.NamespaceSystem), Replica: read, Current: read, Now: time.Now}
	w.page.Sessions = func() *sessions.Store { return store }
	s := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) { // loopback counts as secure
		who := &user.DefaultInfo{Name: user.Anonymous}
		if cookie, err := r.Cookie(sessions.Cookie); err == nil {
			if _, err := store.Credential(r.Context(), cookie.Value); err == nil {
				who = admin
			}
		}
		as(who, w.page).ServeHTTP(out, r)
	}))
	defer s.Close()
	code, err := store.CreateLink(t.Context(), "ann", sessions.Credential{})
	if err != nil {
		t.Fatal(err)
	}
	b, at := browse(t), s.URL+dashboard.Path
	// A desktop window in light mode.
	b.size(1280, 860, false)
	for range 2 { // the first visit is a preview
		b.open(at)
		b.picture("signed-out")
		b.call("Page.navigate", map[string]any{"url": at + "sign-in#" + code}, nil)
		b.until("document.activeElement?.textContent == 'Sign in' && !location.hash")
	}
	b.press("Enter")
	b.until("document.title.startsWith('Overview') && !document.cookie")

	// The cookie, which scripts cannot read, must also be sent when a link on another site leads to the dashboard.
	b.open("data:text/html,chat")
	b.leave("location.href = " + quoted(at+"backups"))
	b.until("document.querySelector('footer')?.innerText.includes('Signed in as ann')")
	b.picture("signed-in")
	b.leave("document.querySelector('footer form button').click()")
	b.until("document.title.startsWith('Sign in')")
}
