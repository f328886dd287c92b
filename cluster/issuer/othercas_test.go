package issuer_test

import (
	"crypto/rand"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/cluster/issuer"
)

type response struct {
	status int
	body   string // BASE stands for the server's URL
}

// script has the responses for each path. The last one repeats.
type script map[string][]response

func orderIs(status string) response {
	return response{200, `{"status": "` + status + `", "authorizations": ["BASE/authz"], "finalize": "BASE/finalize"}`}
}

func challengeIs(status, problem string) response {
	return response{200, `{"type": "http-01", "token": "t", "url": "BASE/challenge", "status": "` + status + `", "error": ` + problem + `}`}
}

func authorizationIs(status string, challenge response) response {
	return response{200, `{"status": "` + status + `", "identifier": {"value": "a.test"}, "challenges": [` + challenge.body + `]}`}
}

func acmeProblem(kind string) string {
	return `{"type": "urn:ietf:params:acme:error:` + kind + `", "detail": "the CA's words"}`
}

func webPage(status int) response { return response{status, "<html>nginx</html>"} }

// startScriptedCA starts an ACME server with a pending order for a.test. changes replaces its default responses. It
// sends a Location header only with status 201.
func startScriptedCA(t *testing.T, changes script) (certificate.Account, certificate.Order) {
	directory := "/" + rand.Text() // acmez caches directories by URL
	s := script{
		directory: {{200, `{"newNonce": "BASE/nonce", "newAccount": "BASE/account", "newOrder": "BASE/order"}`}},
		"/nonce":  {{200, ""}}, "/account": {{201, "{}"}}, "/order": {orderIs("pending")},
		"/authz": {authorizationIs("pending", challengeIs("pending", "null"))}, "/challenge": {challengeIs("processing", "null")},
	}
	maps.Copy(s, changes)
	var mu sync.Mutex
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		next, kind := s[r.URL.Path], "application/json"
		if len(next) > 1 {
			s[r.URL.Path] = next[1:]
		}
		switch {
		case strings.HasPrefix(next[0].body, "<"):
			kind = "text/html"
		case next[0].status >= 400:
			kind = "application/problem+json"
		case next[0].status == http.StatusCreated:
			w.Header().Set("Location", "https://"+r.Host+r.URL.Path)
		}
		w.Header().Set("Content-Type", kind)
		w.Header().Set("Replay-Nonce", "nonce")
		w.WriteHeader(next[0].status)
		fmt.Fprint(w, strings.ReplaceAll(next[0].body, "BASE", "https://"+r.Host))
	}))
	t.Cleanup(server.Close)
	return certificate.Account{Key: newKey(t), ACME: certificate.ACME{
		Directory: server.URL + directory, EABKeyID: "id", EABKey: "a2V5",
		CABundle: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})),
	}}, certificate.Order{URL: server.URL + "/order", Key: newKey(t)}
}

// The cases follow step-ca's source, and logs of ZeroSSL in the bug reports of ACME clients. Advance takes an order's
// next step. A final error ends the order, and a transient one is retried.
func TestResponsesOfOtherCAs(t *testing.T) {
	// validating matches an order that still waits for a.test and has no problem.
	const validating, finalized = "Unvalidated:a.test Finalized:false Problem:{Reason: ", "Finalized:true"
	failed := challengeIs("pending", acmeProblem("connection"))
	for name, test := range map[string]struct {
		script script
		want   string // a part of the formatted progress, or of "final|transient REASON: MESSAGE" for an error
	}{
		"failed challenge stays pending": {script{"/challenge": {failed}}, "Problem:{Reason:CertificatePortClosed"},
		"advice for a proxy":             {script{"/challenge": {failed}}, "the CA's words; behind a proxy or tunnel"},
		"repeated challenge succeeds":    {script{"/authz": {authorizationIs("pending", failed)}, "/challenge": {{200, `{"status": "valid"}`}}}, "Unvalidated: Finalized:false Problem:{Reason: "},
		"only the challenge is invalid":  {script{"/authz": {authorizationIs("pending", challengeIs("invalid", acmeProblem("rejectedIdentifier")))}}, "final CertificateWrongDNS"},
		"the CA retries by itself":       {script{"/authz": {authorizationIs("pending", challengeIs("processing", acmeProblem("dns")))}}, "Problem:{Reason:CertificateWrongDNS"},
		"empty error while processing":   {script{"/challenge": {challengeIs("processing", "{}")}}, validating},
		"empty error at the end":         {script{"/authz": {authorizationIs("invalid", challengeIs("invalid", "{}"))}}, "a.test: no reason given"},
		"expired authorization":          {script{"/authz": {authorizationIs("expired", challengeIs("pending", "null"))}}, "final CertificateFailed: the CA reports the authorization for a.test as expired"},
		"finalized without Location":     {script{"/order": {orderIs("ready")}, "/finalize": {orderIs("processing")}}, finalized},
		"valid without a certificate":    {script{"/order": {orderIs("valid")}}, finalized},
		"finalized despite a timeout":    {script{"/order": {orderIs("ready"), orderIs("processing")}, "/finalize": {webPage(504), {403, acmeProblem("orderNotReady")}}}, finalized},
		"rejected CSR":                   {script{"/order": {orderIs("ready")}, "/finalize": {{400, acmeProblem("badCSR")}}}, "final CertificateFailed: the CA rejected"},
		"bad gateway":                    {script{"/order": {webPage(502)}}, "transient CertificateFailed: the request to the CA failed: HTTP 502 Bad Gateway"},
		"maintenance page":               {script{"/order": {webPage(200)}}, "not an ACME response"},
		"brief throttling":               {script{"/nonce": {webPage(429), {200, ""}}, "/order": {webPage(429), orderIs("pending")}}, validating},
		"lasting throttling":             {script{"/order": {webPage(429)}}, "transient CertificateFailed: the CA is throttling"},
		"account without Location":       {script{"/account": {{200, "{}"}}}, "no Location header"},
		"lookup needs a binding":         {script{"/account": {{400, acmeProblem("externalAccountRequired")}, {201, "{}"}}}, validating},
		"used binding":                   {script{"/account": {{400, acmeProblem("accountDoesNotExist")}, {401, acmeProblem("unauthorized")}}}, "pass a new --eab-key-id"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			account, order := startScriptedCA(t, test.script)
			progress, err := issuer.New(issuer.Options{}).Advance(t.Context(), account, []string{"a.test"}, order)
			got := fmt.Sprintf("%+v", progress)
			if e, ok := errors.AsType[*certificate.Error](err); ok {
				got = fmt.Sprintf("%s %s: %s", map[bool]string{true: "final", false: "transient"}[e.Final], e.Reason, e.Message)
			}
			if !strings.Contains(got, test.want) || strings.Contains(got, "<html>") {
				t.Errorf("got %s, want %q", got, test.want)
			}
		})
	}
}

// The scripted CA's directory has no renewalInfo (ARI) endpoint. Its own TLS certificate, CABundle, stands in for the
// certificate to renew.
func TestACAWithoutRenewalInformation(t *testing.T) {
	i := issuer.New(issuer.Options{})
	account, _ := startScriptedCA(t, script{"/order": {{201, orderIs("pending").body}}})
	if info, err := i.RenewalInfo(t.Context(), account.ACME, account.CABundle); err != nil || !info.End.IsZero() {
		t.Errorf("got %+v, %v; want no renewal information and no error", info, err)
	}
	if _, err := i.Place(t.Context(), account, []string{"a.test"}, nil, account.CABundle); err != nil {
		t.Error(err)
	}
}
