package server

import (
	"net/http"
	"path"
	"strings"
)

// This file detects scripts and stylesheets that an app serves with the wrong content type, such as its index
// page in place of a missing file. The status is 200, but the page is broken, so the request is reported as
// failed (failedrequests.go).

// assetTypes maps the extensions of a page's files to a part of the content type without which a browser
// refuses them. Any type but HTML will do for a classic script.
var assetTypes = map[string]string{".js": "", ".mjs": "script", ".css": "text/css", ".wasm": "application/wasm"}

// assetType returns the entry of [assetTypes] for a request that is not a browser's navigation.
func (x *exchange) assetType() (required string, isAsset bool) {
	required, isAsset = assetTypes[path.Ext(x.requested.path)]
	if !isAsset || x.r.Method != http.MethodGet {
		return "", false
	}
	if required == "" && x.r.Header.Get("Sec-Fetch-Dest") == "script" && x.r.Header.Get("Sec-Fetch-Mode") == "cors" { // a JavaScript module, not a classic script
		required = "script"
	}
	isNavigation := strings.Contains(x.r.Header.Get("Accept"), "text/html")
	return required, !isNavigation
}

// wrongAssetType returns the content type of a successful response that a browser refuses, or "".
func (x *exchange) wrongAssetType() string {
	required, isAsset := x.assetType()
	if !isAsset || x.status != http.StatusOK {
		return ""
	}
	given, _, _ := strings.Cut(strings.ToLower(x.w.Header().Get("Content-Type")), ";")
	if given == "text/html" || !strings.Contains(given, required) {
		return given
	}
	return ""
}
