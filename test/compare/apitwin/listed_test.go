package apitwin

import (
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// difference is a field in which the servers' responses differ. Its values are JSON, except for the field "code".
type difference struct {
	request, code             string // Kubernetes' status code
	field, troupe, kubernetes string
}

// missing is the value of a field that only the other server sends, and isMissing matches it.
const (
	missing   = "(missing)"
	isMissing = `^"\(missing\)"$`
)

// listing accepts the differences that match its regular expressions. An empty one matches all, but a listing without a
// field is for a difference that the suite's requests do not reach.
type listing struct {
	request, code, field, troupe, kubernetes string

	reason string
	// manual is text of docs/reference/kubernetes.md that tells users. It is empty if they cannot be affected.
	manual string
	// sometimes means that a run may not show the difference.
	sometimes bool
}

// listed has every accepted difference from Kubernetes.
var listed = []listing{
	// Differences that the manual documents.
	{
		field: `\.spec\.tolerations$`, troupe: isMissing, kubernetes: `tolerationSeconds`,
		reason: "Troupe decides by itself when a failed node's pods move.",
		manual: "Pods have no 300-second tolerations",
	},
	{
		request: `^create POST /api/v1/nodes `, field: `\.spec\.taints$`, troupe: isMissing,
		reason: "Troupe's controller taints a node after its creation.",
		manual: "TaintNodesByCondition",
	},
	{
		request: `^(create|update|patch) \w+ /api/v1/nodes`, field: `\.spec\.podCIDRs?$`, kubernetes: isMissing,
		reason: "The pod range is assigned with the write. Kubernetes' controller adds it a moment later.",
		manual: "A Node gets its `podCIDR` when it is created",
	},
	{
		field: `^response\.headers\.Warning: 299 - "Troupe stores \w+ but does not act`, kubernetes: isMissing,
		reason: "These kinds have no effect.",
		manual: "The API stores these with a warning",
	},
	{
		field: `^response\.headers\.Warning: .* the IngressClass .* does not exist`, kubernetes: isMissing,
		reason: "A missing class is a common mistake.",
		manual: "warns about a missing StorageClass, IngressClass",
	},
	{
		request: `^connect \w+ /api/v1/nodes/\{name\}/proxy`, field: `^code$`, troupe: `^40[045] `, code: `^(40[045]|50.)$`,
		reason: "The agent serves only kubelet's read-only endpoints, and needs no node address for them.",
		manual: "serves only [metrics, statistics, pods and health]",
	},
	{
		field:  `\.resources\.(nodes/proxy|nodes\.subresources\.proxy)\.verbs\.`,
		reason: "Discovery lists only get for those endpoints.",
		manual: "serves only [metrics, statistics, pods and health]",
	},
	{
		request: `^connect \w+ /api/v1/namespaces/\{namespace\}/services/\{name\}/proxy`, field: `^(code|response\.body\.message)$`, code: `^503$`, troupe: `^(301|400|404) |connection refused`,
		reason: "The proxy connects to the cluster IP, so that it wakes a sleeping app. It does not look for endpoints first.",
		manual: "`services/proxy` connects to the cluster IP",
	},
	{
		field: `^response\.body\.(groups|items|paths)\.("/)?(apis/)?(metrics\.k8s\.io|troupe\.sh)`, kubernetes: isMissing,
		reason: "Troupe serves two further groups.",
		manual: "The API group `troupe.sh`",
	},
	{
		request: `^openapi`, field: `^(paths|definitions)\.[^ ]*(metrics\.k8s\.io|io\.k8s\.metrics|troupe)`, kubernetes: isMissing,
		reason: "The OpenAPI document describes those groups.",
		manual: "The API group `troupe.sh`",
	},
	{
		request: `^ GET / `, field: `^response\.body\.paths\."/(healthz/|livez/|readyz/|metrics/|stats/|flagz|statusz|openapi/v3/|openid/|\.well-known/|apis/")`,
		reason: "The index lists the API groups and the main endpoints.",
		manual: "health endpoints have no individual checks",
	},
	{
		request: `^new .*/(componentstatuses|flowschemas|prioritylevelconfigurations|ipaddresses)/`, field: `^object$`, troupe: isMissing,
		reason: "Troupe has none of the components or mechanisms that these objects describe.",
		manual: "A new cluster lacks",
	},
	{
		request: `^new .*/kube-system/(leases/apiserver-|configmaps/kube-apiserver-legacy)`, field: `^object$`, troupe: isMissing,
		reason: "kube-apiserver keeps these objects for itself.",
		manual: "A new cluster lacks",
	},
	{
		request: `^new .*/default/\w+/kubernetes$`, field: `\.(port|targetPort)$`, troupe: `^(7420|"https")$`, kubernetes: `^6443$`,
		reason: "Servers can have different ports, so the Service names its target port.",
		manual: "The API's port is 7420. The `kubernetes` Service's `targetPort` is the name `https`",
	},
	{
		request: `^list .*limit=2 .*resourceVersion=0`, field: `^(first page|response\.body\.metadata\.continue)$`,
		reason: "The API allows a server to page a list of any version. Kubernetes' cache does not.",
		manual: "honours `limit` also with `resourceVersion=0`",
	},
	{
		request: `^watch .*resourceVersion=999999999999`, field: `^code$`, troupe: `^504 .*Too large resource version`, kubernetes: `^200 `,
		reason: "After a restore, a client would wait for a version that may never come. The error makes it list again.",
		manual: "A watch from a future `resourceVersion` fails",
	},
	{
		field: `^code$`, troupe: `^400 (invalid resource version|the patch cannot be applied)`, kubernetes: `^500 `,
		reason: "These are the client's mistakes, and clients retry after 500.",
		manual: "gets 400 instead of 500",
	},
	{
		request: `^schema /apis/events\.k8s\.io/`, field: `\.eventTime$`,
		reason: "An Event of the core API has no eventTime in Kubernetes either, such as each of kubelet's.",
		manual: "`eventTime`",
	},
	{
		request: `^propagation .*Orphan`, field: `managedFields.*f:ownerReferences$`, kubernetes: isMissing,
		reason: "The garbage collector writes to the datastore directly.",
		manual: "do not update `managedFields`",
	},
	{
		reason: "The earlier namespace of that name may have been another team's.",
		manual: "within a re-created namespace gets 410",
	},
	{
		reason: "A custom resource in protobuf gets 415. Kubernetes panics, and closes the connection.",
	},
	{
		reason: "Anonymous requests have seats of their own and never wait, so that they cannot starve users.",
		manual: "with tighter limits for anonymous clients",
	},
	{
		reason: "Programs verify ServiceAccount tokens with a user's credential, and the keys are public.",
		manual: "Every authenticated user can read OIDC discovery",
	},

	// Differences that cannot harm a client.
	{
		field: `^response\.body\.message$`, troupe: `^"the server (could not find|does not allow)`, kubernetes: `^"the server (could not find|does not allow)[a-z ]*"$`,
		reason: "Troupe adds the cause to Kubernetes' words.",
	},
	{
		field:  `^response\.body\.message$`,
		troupe: `^"invalid bearer token|^"invalid timeout|is not available as|does not accept the content type|choose one of|^"exec requires|has no IP address|^"Namespace parameter required|^"invalid resource version`,
		reason: "The message names the cause or the next step. The code and the reason are the same.",
	},
	{
		field: `^response\.(body|indented|headers\.Content-Type)$`, code: `^404$`, kubernetes: `^"404 page not found|^"text/plain|^""$|^false$|` + isMissing,
		reason: "Troupe sends a Status for every unknown path. Kubernetes sends plain text for some.",
	},
	{
		request: `^ GET /version/ |/log `, field: `^code$`, troupe: `^(200|204|400|404|422) `, kubernetes: `^(405|406|500 object does not implement)`,
		reason: "Troupe serves the version and logs for any Accept header, and the version also for HEAD.",
	},
	{
		request: `^ GET /apis/ .*APIGroupDiscoveryList[^|]*$|^ GET /apis .*APIGroupDiscoveryList.*toggled`, field: `^response\.(body\.(apiVersion|kind|groups|items|metadata)|headers\.[\w-]+)$`,
		reason: "Troupe serves aggregated discovery also at /apis/, to a client that asks for it.",
	},
	{
		request: `^ GET /apis/ .*method (POST|OPTIONS)`, field: `^code$`, troupe: `^405 `, kubernetes: `^200 `,
		reason: "Kubernetes ignores the method at /apis/, although not at /apis.", sometimes: true,
	},
	{
		request: `^openapi`, field: `^paths\.[^ ]*/watch/|^(definitions|schemas)\..*\.(WatchEvent|RawExtension)$`, troupe: isMissing,
		reason: "The deprecated paths below /watch/ are served, but not described.",
	},
	{
		request: `^ GET /apis/[^/]+/ `, code: `^406$`, field: `^response\.body\.(details|message)$`,
		reason: "Kubernetes has two handlers for the discovery of groups, which word this error differently.",
	},
	{
		request: `^list .*limit=2`, field: `^response\.body\.metadata\.continue$`, troupe: `^""$|` + isMissing,
		reason: "With a selector, Kubernetes can send a token for an empty last page. All pages together are compared.", sometimes: true,
	},
	{
		request: `^ GET /version/ `, field: `\.(gitCommit|gitTreeState)$`, troupe: `^""$`,
		reason: "They would name a commit of Kubernetes.",
	},
	{
		field:  `\.storageVersionHash$`,
		reason: "The hash is opaque. Troupe stores the stable version of every kind.",
	},
	{
		request: `^ GET /apis/twin\.example/v1/ `, field: `\.resources\.\(order\)$`,
		reason: "Kubernetes lists the resources of CRDs in random order.", sometimes: true,
	},
	{
		request: `^ GET /openapi/v3 `, field: `^response\.(headers\.Content-Type|body\.paths\.(api|apis|apis/[^/]+|version|openid/.*|\.well-known/.*))$`,
		reason: "The index is sent as JSON, and omits the documents that describe only discovery and the version.",
	},
	{
		request: `resourceVersion=999999999999`, field: `(Retry-After|retryAfterSeconds)$`, kubernetes: isMissing,
		reason: "Kubernetes sends the delay only when its cache responds.", sometimes: true,
	},
	{
		request: `selfsubjectrulesreviews \| administrator`, field: `^response\.body\.status\.\w+Rules\.`, troupe: isMissing,
		reason: "An administrator's wildcard rules include the others.",
	},
	{
		request: `^new .*/apiservices/`, field: `\.spec\.(groupPriorityMinimum|versionPriority)$`,
		reason: "The numbers differ, but discovery has the same order.",
	},
	{
		request: `^new .*/default/(endpoints|endpointslices)/kubernetes$`, field: `\.metadata\.(labels\.endpoint|ownerReferences)|\.addresses\.0(\.ip)?$`,
		reason: "The EndpointSlice is mirrored from the Endpoints, and a single node serves pods at an address of its own.",
	},
	{
		request: `^new .*/(kube-root-ca\.crt|namespaces/kube-system)$`, field: `\.metadata\.annotations$`,
		reason: "Kubernetes describes the CA in an annotation, and Troupe records the cluster's features in some.",
	},
	{
		request: `^new .*/extension-apiserver-authentication$`, field: `requestheader-uid-headers$`,
		reason: "Troupe also passes the user's UID to extension servers, which is an option of kube-apiserver.",
	},
	{
		request: `^new .*/servicecidrs/kubernetes$`, field: `\.conditions\.0\.(message|reason)$`,
		reason: "The schema requires the reason that Kubernetes leaves empty.",
	},
}

var patterns sync.Map // from a regular expression to its compiled form

func matches(pattern, text string) bool {
	compiled, ok := patterns.Load(pattern)
	if !ok {
		compiled = regexp.MustCompile(pattern)
		patterns.Store(pattern, compiled)
	}
	return compiled.(*regexp.Regexp).MatchString(text)
}

func (l listing) matches(d difference) bool {
	return l.field != "" && matches(l.field, d.field) && matches(l.code, d.code) &&
		matches(l.troupe, d.troupe) && matches(l.kubernetes, d.kubernetes) && matches(l.request, d.request)
}

func TestTheManualNamesTheListedDifferences(t *testing.T) {
	manual := string(must.Get(os.ReadFile(repo.Path("docs/reference/kubernetes.md")))(t))
	for _, l := range listed {
		if l.reason == "" {
			t.Errorf("%+v needs a reason", l)
		}
		if !strings.Contains(manual, l.manual) {
			t.Errorf("docs/reference/kubernetes.md lacks %q: %s", l.manual, l.reason)
		}
	}
}
