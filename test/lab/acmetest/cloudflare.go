package acmetest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"

	"github.com/miekg/dns"
)

// CloudflareToken is the API token that [Cloudflare] accepts.
const CloudflareToken = "a-token_for-tests-only-0123456789ABCDEFGH"

// Cloudflare imitates the calls for TXT records of Cloudflare's API v4, and applies them to [Zone]
// on a [DNS] server. It is an [http.RoundTripper] that opens no connection.
type Cloudflare struct {
	dns *DNS
	mux *http.ServeMux

	mu       sync.Mutex
	records  []cloudflareRecord
	requests int
	outage   http.HandlerFunc
}

type cloudflareRecord struct {
	ID      string `json:"id"`
	Type    string `json:"type"`
	Name    string `json:"name"`
	Content string `json:"content"`
	TTL     int    `json:"ttl"`
}

// NewCloudflare returns an API without records.
func NewCloudflare(server *DNS) *Cloudflare {
	const zones, zoneID = "api.cloudflare.com/client/v4/zones", "0123456789abcdef0123456789abcdef"
	const records = zones + "/" + zoneID + "/dns_records"
	c := &Cloudflare{dns: server, mux: http.NewServeMux()}
	c.mux.HandleFunc("GET "+zones, func(w http.ResponseWriter, r *http.Request) {
		found := []any{}
		if r.FormValue("name") == Zone {
			found = append(found, map[string]string{"id": zoneID, "name": Zone})
		}
		respond(w, found)
	})
	c.mux.HandleFunc("GET "+records, c.list)
	c.mux.HandleFunc("POST "+records, c.create)
	c.mux.HandleFunc("DELETE "+records+"/{id}", c.delete)
	return c
}

// SetOutage makes a handler respond to all requests, until it is called with nil.
func (c *Cloudflare) SetOutage(h http.HandlerFunc) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.outage = h
}

// Requests returns the number of requests so far.
func (c *Cloudflare) Requests() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.requests
}

// RoundTrip implements [http.RoundTripper].
func (c *Cloudflare) RoundTrip(r *http.Request) (*http.Response, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests++
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	switch {
	case c.outage != nil:
		c.outage(w, r)
	case r.Header.Get("Authorization") != "Bearer "+CloudflareToken:
		refuse(w, http.StatusForbidden, 9109, "Invalid access token")
	default:
		c.mux.ServeHTTP(w, r.Clone(r.Context()))
	}
	return w.Result(), nil
}

func respond(w http.ResponseWriter, result any) {
	_ = json.NewEncoder(w).Encode(map[string]any{"success": true, "errors": []any{}, "messages": []any{}, "result": result})
}

func refuse(w http.ResponseWriter, status, code int, message string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"success": false, "errors": [{"code": %d, "message": %q}], "messages": [], "result": null}`, code, message)
}

func (c *Cloudflare) list(w http.ResponseWriter, r *http.Request) {
	respond(w, slices.DeleteFunc(append([]cloudflareRecord{}, c.records...), func(record cloudflareRecord) bool {
		return record.Type != r.FormValue("type") || record.Name != r.FormValue("name") || !strings.Contains(record.Content, r.FormValue("content.contains"))
	}))
}

func (c *Cloudflare) create(w http.ResponseWriter, r *http.Request) {
	var record cloudflareRecord
	err := json.NewDecoder(r.Body).Decode(&record)
	record.ID, record.Name = fmt.Sprintf("%032x", c.requests), strings.TrimSuffix(record.Name, "."+Zone)+"."+Zone
	switch {
	case err != nil || record.Type != "TXT" || record.TTL != 1 && (record.TTL < 60 || record.TTL > 86400):
		refuse(w, http.StatusBadRequest, 1004, "DNS Validation Error")
	case slices.ContainsFunc(c.records, func(other cloudflareRecord) bool { return other.Name == record.Name && other.Content == record.Content }):
		refuse(w, http.StatusBadRequest, 81058, "An identical record already exists.")
	default:
		c.records = append(c.records, record)
		c.publish(record, dns.ClassINET)
		respond(w, record)
	}
}

func (c *Cloudflare) delete(w http.ResponseWriter, r *http.Request) {
	i := slices.IndexFunc(c.records, func(record cloudflareRecord) bool { return record.ID == r.PathValue("id") })
	if i < 0 {
		refuse(w, http.StatusNotFound, 81044, "Record does not exist.")
		return
	}
	c.publish(c.records[i], dns.ClassNONE)
	c.records = slices.Delete(c.records, i, i+1)
	respond(w, map[string]string{"id": r.PathValue("id")})
}

// publish adds or, with ClassNONE, removes a record.
func (c *Cloudflare) publish(r cloudflareRecord, class uint16) {
	c.dns.mu.Lock()
	defer c.dns.mu.Unlock()
	c.dns.update([]dns.RR{&dns.TXT{Hdr: dns.RR_Header{Name: r.Name + ".", Rrtype: dns.TypeTXT, Class: class}, Txt: []string{strings.Trim(r.Content, `"`)}}})
}
