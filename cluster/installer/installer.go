// Package installer lets a new host download Troupe from a server node.
//
// The host has no CA yet, so curl pins the server's public key, which certificate renewals
// and CA rotations do not change. A join token authorizes each request and is not consumed.
// The token travels in a header, so it appears in no URL or log.
package installer

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	_ "embed"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"runtime"
	"strings"
	"time"
)

const (
	// OfferPath is where an authenticated client gets the [Offer].
	OfferPath = "/troupe/install-offer"
	// JoinFlagsPath is where an authenticated client gets [Config.JoinFlags]. They are not part of
	// the offer, because a server that cannot offer its programs still accepts nodes.
	JoinFlagsPath = "/troupe/join-flags"

	scriptPath  = "/install"
	archivePath = "/install/troupe.tar.gz"
	// tokenHeader is not Authorization, because the agent disconnects clients whose bearer
	// token the API would reject.
	tokenHeader = "Troupe-Token"

	maxDownloads    = 4                // concurrent; each compresses on one core
	queueTimeout    = 5 * time.Minute  // for a download to start
	downloadTimeout = 30 * time.Minute // for a download to finish
	responseTimeout = 30 * time.Second // for any other response
)

//go:embed join.sh
var joinScript string

// Config describes the server that offers its programs.
type Config struct {
	Dir         string // holds the programs
	Version     string
	Arch        string // of the programs; default runtime.GOARCH
	Certificate func() *x509.Certificate
	Address     netip.AddrPort // where other nodes reach this server
	JoinFlags   []string       // further arguments for a new node's "troupe up"
	ValidToken  func(token string) bool
	Log         *slog.Logger
}

// Offer is what "troupe token create" needs to print the install command.
type Offer struct {
	URL    string `json:"url"`
	Pin    string `json:"pin"`    // for curl's --pinnedpubkey
	Header string `json:"header"` // carries the token
	Arch   string `json:"arch"`
}

// Server serves the offer, the join script and the archive.
type Server struct {
	config    Config
	downloads chan struct{} // a semaphore
}

// New returns a Server.
func New(c Config) *Server {
	c.Arch = cmp.Or(c.Arch, runtime.GOARCH)
	return &Server{config: c, downloads: make(chan struct{}, maxDownloads)}
}

// ServeOffer responds with the [Offer]. The caller authorizes the request.
func (s *Server) ServeOffer(w http.ResponseWriter, _ *http.Request) {
	if err := checkPrograms(s.config.Dir); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(Offer{URL: "https://" + s.config.Address.String() + scriptPath, Pin: s.pin(), Header: tokenHeader, Arch: s.config.Arch}) // fails only if the client has gone
}

// ServeJoinFlags responds with [Config.JoinFlags] as JSON. The caller authorizes the request.
func (s *Server) ServeJoinFlags(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(s.config.JoinFlags) // fails only if the client has gone
}

func (s *Server) pin() string {
	sum := sha256.Sum256(s.config.Certificate().RawSubjectPublicKeyInfo)
	return "sha256//" + base64.StdEncoding.EncodeToString(sum[:])
}

// Before serves the script and the archive, and passes all other requests to next.
func (s *Server) Before(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var serve http.HandlerFunc
		switch r.URL.Path {
		case scriptPath:
			serve = s.serveScript
		case archivePath:
			serve = s.serveArchive
		default:
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("Connection", "close")
		setDeadline(w, responseTimeout)
		switch {
		case r.Method != http.MethodGet || r.ContentLength != 0:
			_ = http.NewResponseController(w).SetReadDeadline(time.Now()) // do not wait for the body
			w.Header().Set("Allow", http.MethodGet)
			refuse(w, r, http.StatusMethodNotAllowed, "only GET without a body is allowed")
		case !s.config.ValidToken(r.Header.Get(tokenHeader)):
			refuse(w, r, http.StatusUnauthorized, `the join token is not valid: it is wrong, has expired or was used; create another with "troupe token create" on a server`)
		default:
			serve(w, r)
		}
	})
}

func (s *Server) serveScript(w http.ResponseWriter, r *http.Request) {
	if err := checkPrograms(s.config.Dir); err != nil {
		refuse(w, r, http.StatusConflict, err.Error())
		return
	}
	token := r.Header.Get(tokenHeader)
	// r.Host is the address that has worked for this client, even through a NAT.
	settings := fmt.Sprintf("url=%s pin=%s header=%s token=%s arch=%s version=%s",
		quote("https://"+r.Host+archivePath), quote(s.pin()), quote(tokenHeader), quote(token), quote(s.config.Arch), quote(s.config.Version))
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprint(w, strings.Replace(joinScript, "# The server inserts the settings here.", settings, 1))
}

func (s *Server) serveArchive(w http.ResponseWriter, r *http.Request) {
	setDeadline(w, queueTimeout+responseTimeout)
	select {
	case s.downloads <- struct{}{}:
		defer func() { <-s.downloads }()
	case <-time.After(queueTimeout):
		refuse(w, r, http.StatusServiceUnavailable, fmt.Sprintf("the server is busy with %d other downloads: try again later", maxDownloads))
		return
	case <-r.Context().Done():
		return
	}
	setDeadline(w, downloadTimeout)
	w.Header().Set("Content-Type", "application/gzip")
	if err := writeArchive(w, s.config.Dir); err != nil {
		s.config.Log.Warn("cannot send the programs to a new host", slog.String("client", r.RemoteAddr), slog.Any("error", err))
		panic(http.ErrAbortHandler) // the only way to tell the client that the response is incomplete
	}
	s.config.Log.Info("sent the programs to a new host", slog.String("client", r.RemoteAddr))
}

func setDeadline(w http.ResponseWriter, after time.Duration) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(after)) // fails only on a closed connection
}

// refuse sends an error. The script's URL is piped into a shell, so its errors are scripts too.
func refuse(w http.ResponseWriter, r *http.Request, code int, text string) {
	if r.URL.Path == scriptPath {
		text = "echo " + quote("troupe: "+text) + " >&2; exit 1"
	}
	http.Error(w, text, code)
}

// quote returns text as one word of a POSIX shell.
func quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }
