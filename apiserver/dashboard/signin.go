package dashboard

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/apiserver/dashboard/sessions"
	"github.com/troupe-sh/troupe/apiserver/dashboard/sources"
)

// returnCookie holds the object that a visitor wanted to see before signing in.
const returnCookie = "__Secure-troupe-return"

// signInPage is all that an anonymous visitor sees. It has no data of the cluster.
type signInPage struct{ Host, Error string }

func (p *Page) showSignIn(w http.ResponseWriter, r *http.Request, code int, message string) {
	if ref := r.URL.Query().Get("of"); ref != "" && r.URL.Path == sources.Path+"object" {
		http.SetCookie(w, newCookie(returnCookie, url.QueryEscape(ref), sessions.LinkLifetime))
	}
	page, err := p.execute("sign-in", signInPage{r.Host, message})
	p.respond(w, r, code, page, err)
}

// newCookie returns a cookie, or with a negative lifetime its deletion. Without Path, it is for the dashboard's
// directory, also behind a proxy that adds a prefix. Lax lets a link in a chat message open a page.
func newCookie(name, value string, lifetime time.Duration) *http.Cookie {
	return &http.Cookie{Name: name, Value: value, Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode, MaxAge: int(lifetime.Seconds())}
}

func userName(r *http.Request) string {
	if who, ok := request.UserFrom(r.Context()); ok {
		return who.GetName()
	}
	return user.Anonymous
}

// changeSession handles the forms that sign in and out.
func (p *Page) changeSession(w http.ResponseWriter, r *http.Request) {
	if err := new(http.CrossOriginProtection).Check(r); err != nil {
		p.showSignIn(w, r, http.StatusForbidden, "The request came from another site.")
		return
	}
	if p.Sessions == nil || p.Sessions() == nil {
		p.showSignIn(w, r, http.StatusNotFound, "This node does not authenticate users. Open the dashboard on a server.")
		return
	}
	// Signing out deletes the cookie. Signing in fills it in exchange for the code after the link's "#".
	cookie := newCookie(sessions.Cookie, "", -time.Second)
	var err error
	if r.URL.Path == sources.SignInPath {
		link := strings.TrimSpace(r.PostFormValue("link"))
		cookie.MaxAge = int(sessions.Lifetime.Seconds())
		code := link[strings.LastIndex(link, "#")+1:] // all of link if it has no "#"
		cookie.Value, err = p.Sessions().SignIn(r.Context(), code)
	} else {
		for _, code := range sessions.Codes(r) {
			err = errors.Join(err, p.Sessions().SignOut(r.Context(), code))
		}
	}
	switch {
	case errors.Is(err, sessions.ErrInvalid):
		p.showSignIn(w, r, http.StatusBadRequest, "Cannot sign in: "+err.Error()+".")
	case err != nil:
		p.Log.Debug("failed to store a dashboard session", "error", err) // anonymous clients can cause this
		http.Error(w, "the cluster cannot sign you in or out at the moment: reload this page to try again", http.StatusServiceUnavailable)
	default:
		http.SetCookie(w, cookie)
		w.Header().Set("Location", "./") // http.Redirect would make it absolute
		if wanted, cookieErr := r.Cookie(returnCookie); cookieErr == nil {
			http.SetCookie(w, newCookie(returnCookie, "", -time.Second))
			w.Header().Set("Location", "object?of="+wanted.Value)
		}
		w.WriteHeader(http.StatusSeeOther)
	}
}
