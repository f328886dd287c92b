package ingress

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// This file parses the values of Ingress annotations. The errors are advice for the Ingress's author.

func parseBool(v string) (bool, error) {
	b, err := strconv.ParseBool(v)
	if err != nil {
		return false, errors.New("use true or false")
	}
	return b, nil
}

func oneOf(v string, supported ...string) error {
	if !slices.Contains(supported, v) {
		return errors.New("use " + strings.Join(supported, " or "))
	}
	return nil
}

var (
	groupReference = regexp.MustCompile(`\$[1-9]`)
	urlStart       = regexp.MustCompile(`^(/|(https?|\$scheme|\$pass_access_scheme)://[^/])`)
)

// parseTemplate accepts text with the variables that the proxy expands.
func parseTemplate(v string) (string, error) {
	plain := groupReference.ReplaceAllString(table.Variables.ReplaceAllString(v, ""), "")
	if strings.ContainsFunc(plain, func(r rune) bool { return r == '$' || r <= ' ' || r == 0x7f }) {
		return "", errors.New("use no spaces, and no variables but $scheme, $host, $http_host, $request_uri, $escaped_request_uri, $request_method and $remote_addr")
	}
	return v, nil
}

func parseRedirect(v string) (string, error) {
	if !urlStart.MatchString(v) {
		return "", errors.New("use an http or https URL")
	}
	return parseTemplate(v)
}

func parseRedirectCode(v string) (int, error) {
	if err := oneOf(v, "301", "302", "303", "307", "308"); err != nil {
		return 0, err
	}
	return strconv.Atoi(v)
}

var (
	plainPath     = regexp.MustCompile(`^/[^\s$\x00-\x1f]*$`)
	rewriteTarget = regexp.MustCompile(`^(/|\$[1-9])([^\s$\x00-\x1f]|\$[1-9])*$`)
	hostAndPort   = regexp.MustCompile(`^[A-Za-z0-9._-]+(:[0-9]{1,5})?$`)
	size          = regexp.MustCompile(`^([0-9]{1,18})([kKmMgG]?)$`)
)

func parsePath(v string) (string, error) {
	if !plainPath.MatchString(v) {
		return "", errors.New("use a path that starts with / and has no variables")
	}
	return v, nil
}

func parseRewriteTarget(v string) (string, error) {
	if isURL(v) {
		return parseRedirect(v)
	}
	if !rewriteTarget.MatchString(v) {
		return "", errors.New("use a path that starts with / and has no variables other than $1 to $9")
	}
	return v, nil
}

func isURL(v string) bool { return urlStart.MatchString(v) && v[0] != '/' }

// parseHost returns "" for the request's host.
func parseHost(v string) (string, error) {
	if v == "$host" || v == "$http_host" || v == "$best_http_host" {
		return "", nil
	}
	if !hostAndPort.MatchString(v) {
		return "", errors.New("use a host name, with an optional port")
	}
	return v, nil
}

func parseSize(v string) (int64, error) {
	if m := size.FindStringSubmatch(v); m != nil {
		digits, unit := m[1], m[2]
		n, _ := strconv.ParseInt(digits, 10, 64) // 18 digits always fit
		shift := map[string]int{"k": 10, "m": 20, "g": 30}[strings.ToLower(unit)]
		if n<<shift>>shift == n { // no overflow
			return n << shift, nil
		}
	}
	return 0, errors.New("use a size such as 512k, 8m or 1g, or 0 for no limit")
}

func parseSeconds(v string) (time.Duration, error) {
	n, err := strconv.ParseUint(strings.TrimSuffix(v, "s"), 10, 31)
	if err != nil || n == 0 {
		return 0, errors.New("use a positive number of seconds")
	}
	return time.Duration(n) * time.Second, nil
}

// ParseRanges parses addresses and CIDR ranges that are separated by commas.
func ParseRanges(v string) (ranges []netip.Prefix, err error) {
	for _, text := range splitList(v) {
		prefix, err := netip.ParsePrefix(text)
		if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
			prefix, err = addr.Prefix(addr.BitLen())
		}
		if err != nil {
			return nil, fmt.Errorf("%.50q is not an address or a CIDR range", text)
		}
		ranges = append(ranges, prefix)
	}
	if len(ranges) == 0 && strings.TrimSpace(v) != "" {
		return nil, errors.New("it lists no address")
	}
	return ranges, nil
}

func parseCount(v string) (int, error) {
	n, err := strconv.ParseUint(v, 10, 31)
	if err != nil {
		return 0, errors.New("use a whole number")
	}
	return int(n), nil
}

// splitList returns the entries of a list that is separated by commas.
func splitList(v string) (entries []string) {
	for entry := range strings.SplitSeq(v, ",") {
		if entry = strings.TrimSpace(entry); entry != "" {
			entries = append(entries, entry)
		}
	}
	return entries
}

func checkHeaderNames(names ...string) error {
	if i := slices.IndexFunc(names, func(name string) bool { return !httpguts.ValidHeaderFieldName(name) }); i >= 0 {
		return fmt.Errorf("%.50q is not a valid name", names[i])
	}
	return nil
}

// parseHeaderValue joins the lines of a value that was written as a YAML block.
func parseHeaderValue(v string) (string, error) {
	v = strings.TrimSpace(lineBreaks.Replace(v))
	if !httpguts.ValidHeaderFieldValue(v) {
		return "", errors.New("a header's value contains a control character")
	}
	return v, nil
}

var lineBreaks = strings.NewReplacer("\r\n", " ", "\n", " ")

func parseSameSite(v string) (http.SameSite, error) {
	mode, ok := map[string]http.SameSite{"none": http.SameSiteNoneMode, "lax": http.SameSiteLaxMode, "strict": http.SameSiteStrictMode}[strings.ToLower(v)]
	if !ok {
		return 0, errors.New("use None, Lax or Strict")
	}
	return mode, nil
}
