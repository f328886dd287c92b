package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"path/filepath"
)

// webhook is an admission webhook: /label adds a label, /refuse denies the request, and /sleep never responds. It
// reads its certificate from a mounted Secret.
func webhook(args []string) error {
	f := flag.NewFlagSet("webhook", flag.ExitOnError)
	port := f.Int("port", 8443, "HTTPS `port`")
	certs := f.String("certs", "/certs", "`folder` with tls.crt and tls.key")
	_ = f.Parse(args)
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		var review struct {
			APIVersion string `json:"apiVersion"`
			Kind       string `json:"kind"`
			Request    *struct {
				UID  string `json:"uid"`
				Name string `json:"name"`
			} `json:"request,omitempty"`
			Response map[string]any `json:"response"`
		}
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil || review.Request == nil {
			http.Error(w, fmt.Sprintf("no review: %v", err), http.StatusBadRequest)
			return
		}
		fmt.Println(r.URL.Path, review.Request.Name)
		review.Response = map[string]any{"uid": review.Request.UID, "allowed": r.URL.Path != "/refuse"}
		review.Request = nil
		switch r.URL.Path {
		case "/label":
			review.Response["patchType"] = "JSONPatch"
			review.Response["patch"] = []byte(`[{"op": "add", "path": "/metadata/labels", "value": {"by": "webhook"}}]`)
		case "/refuse":
			review.Response["status"] = map[string]any{"message": "the webhook's pod says no"}
		case "/sleep":
			<-r.Context().Done()
		}
		_ = json.NewEncoder(w).Encode(review)
	})
	return http.ListenAndServeTLS(fmt.Sprint(":", *port), filepath.Join(*certs, "tls.crt"), filepath.Join(*certs, "tls.key"), nil)
}
