package server

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/tg123/go-htpasswd"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const (
	maxRememberedLogins = 1024
	// maxPasswordBytes bounds the cost of the hashes that take longer for a longer password.
	maxPasswordBytes = 256
)

// passwordFormats omits plain text, so that a hash in an unknown format is not taken for the password.
var passwordFormats = []htpasswd.PasswdParser{htpasswd.AcceptMd5, htpasswd.AcceptSha, htpasswd.AcceptBcrypt, htpasswd.AcceptSsha, htpasswd.AcceptCryptSha}

// requirePassword returns the filter for HTTP basic authentication. The filter returns false if it has refused the request.
func requirePassword(spec *table.BasicAuth) filter {
	challenge := "Basic realm=" + strconv.Quote(spec.Realm)
	return func(x *exchange) bool {
		file := x.table.passwords[spec.Passwords]
		if file == nil {
			x.err = fmt.Errorf("the passwords %s are missing or invalid", spec.Passwords)
			return x.refuse(http.StatusServiceUnavailable)
		}
		user, password, ok := (&http.Request{Header: x.header}).BasicAuth()
		if !x.comesFrom(spec.Exempt) && (!ok || !file.allows(x, user, password)) {
			x.w.Header().Set("WWW-Authenticate", challenge)
			return x.refuse(http.StatusUnauthorized)
		}
		if !spec.KeepHeader {
			delete(x.header, "Authorization")
		}
		if spec.UserHeader != "" {
			removeHeaders(x.header, func(name string) bool { return name == dashedName(spec.UserHeader) }) // the client must not forge it, even with underscores for dashes
			x.header.Set(spec.UserHeader, user)
		}
		return true
	}
}

// passwordFile checks passwords. Password hashes are slow by design, so it remembers valid logins.
type passwordFile struct {
	users *htpasswd.File

	mu    sync.RWMutex
	valid map[[sha256.Size]byte]bool
}

func newPasswordFile(_ string, text *table.Passwords) (*passwordFile, error) {
	users, err := htpasswd.NewFromReader(strings.NewReader(string(*text)), passwordFormats, nil)
	return &passwordFile{users: users, valid: map[[sha256.Size]byte]bool{}}, err
}

// allows reports whether the password is the user's. A namespace computes one hash at a time, so that wrong
// passwords cannot occupy all cores.
func (f *passwordFile) allows(x *exchange, user, password string) bool {
	login := sha256.Sum256([]byte(user + ":" + password))
	if f.remembers(login) {
		return true
	}
	select {
	case x.tenant.hashSlots <- struct{}{}: // the namespace's semaphore
		defer func() { <-x.tenant.hashSlots }()
	case <-x.r.Context().Done():
		return false
	}
	if f.remembers(login) { // a parallel request has just checked it
		return true
	}
	if len(password) > maxPasswordBytes || !f.users.Match(user, password) {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.valid) >= maxRememberedLogins {
		clear(f.valid)
	}
	f.valid[login] = true
	return true
}

func (f *passwordFile) remembers(login [sha256.Size]byte) bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.valid[login]
}
