package main

import (
	"maps"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// image is the recipe for one archive: the layers of base, plus one of its own.
type image struct {
	name     string            // of the archive
	tags     []string          // the names that manifests use
	base     string            // another image
	packages []string          // Debian packages or patterns; required libraries are added
	busybox  bool              // Debian's busybox-static with a link for each applet
	programs map[string]string // path → Go package of this module
	built    map[string]string // path → program or file in the folder that -conformance or -programs names
	setuid   bool              // the files in built are setuid root
	copied   map[string]string // path → directory that test/cached has linked
	dirs     []string          // empty directories; those named tmp are world-writable
	files    map[string]string // path → text; executable if it starts with #!
	links    map[string]string // path → target, or an absolute pattern that matches one of the image's own paths
	config   v1.Config
}

const searchPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// images lists the images for tests, examples and manifests, each after its base.
var images = withExamples(testImages, "nginx:stable", "redis:7", "postgres:15", "guestbook:1")

// withExamples adds the archive example-NAME with the image troupe.example/NAME:TAG for each
// NAME:TAG. Users load these into their clusters, where a real name would hide the registry's
// image. The domain is reserved, so no registry can have it. A tag is only a name: the image
// has the version of the program that the host's distribution ships.
func withExamples(all []image, tags ...string) []image {
	for _, tag := range tags {
		name, _, _ := strings.Cut(tag, ":")
		base := all[slices.IndexFunc(all, func(i image) bool { return i.name == name })]
		all = append(all, image{name: "example-" + name, tags: []string{"troupe.example/" + tag}, base: name, config: base.config})
	}
	return all
}

// testImages are loaded only into test labs. Many have the names that published manifests use
// ("make published"). Where the real image is not made of Debian packages,
// troupe-test stands in for it.
var testImages = []image{
	{
		name: "busybox",
		tags: []string{
			"busybox:latest", "busybox:1.28",
			"k8s.gcr.io/busybox:latest", "registry.k8s.io/busybox:latest", "registry.k8s.io/busybox:1.27.2",
			"registry.k8s.io/e2e-test-images/jessie-dnsutils:1.3",
		},
		busybox: true,
		dirs:    []string{"tmp", "root", "home", "var/tmp", "proc", "sys", "dev", "run"},
		links:   map[string]string{"usr/bin/env": "../../bin/env"},
		files:   with(accounts, "bin/printenv", printenv),
		config:  v1.Config{Env: []string{searchPath}, Cmd: []string{"sh"}},
	},
	{
		name:     "debian",
		tags:     []string{"debian:latest", "debian:stable", "debian:stable-slim"},
		packages: []string{"base-files", "bash", "coreutils", "dash", "findutils", "grep", "gzip", "hostname", "mawk", "netbase", "procps", "sed", "tar"},
		dirs:     []string{"tmp", "root", "home", "var/tmp", "proc", "sys", "dev", "run"},
		links: map[string]string{
			"bin": "usr/bin", "sbin": "usr/sbin", "lib": "usr/lib", "lib64": "usr/lib64",
			"var/run": "/run", "usr/bin/sh": "dash", "usr/bin/awk": "mawk",
		},
		files:  accounts,
		config: v1.Config{Env: []string{searchPath}, Cmd: []string{"bash"}},
	},
	{
		name:     "perl",
		tags:     []string{"perl:latest"},
		base:     "debian",
		packages: []string{"perl", "perl-base", "libperl*", "perl-modules-*"},
		config:   v1.Config{Env: []string{searchPath}, Cmd: []string{"perl", "-de0"}},
	},
	{
		name:     "nginx",
		tags:     []string{"nginx:latest", "nginx:stable", "nginx:1.26", "nginx:1.28", "nginx:1.14.2", "nginx:1.16.1", "registry.k8s.io/nginx-slim:0.8"},
		base:     "debian",
		packages: []string{"nginx", "nginx-common"},
		dirs:     []string{"var/lib/nginx", "etc/nginx/conf.d"},
		links:    map[string]string{"var/log/nginx/access.log": "/dev/stdout", "var/log/nginx/error.log": "/dev/stderr"},
		files: map[string]string{
			"etc/nginx/nginx.conf":          nginxConf,
			"etc/nginx/conf.d/default.conf": nginxDefault,
		},
		config: v1.Config{
			Env:          []string{searchPath},
			Cmd:          []string{"nginx", "-g", "daemon off;"},
			ExposedPorts: map[string]struct{}{"80/tcp": {}},
			StopSignal:   "SIGQUIT",
		},
	},
	{
		name:     "redis",
		tags:     []string{"redis:latest", "redis:7", "registry.k8s.io/redis:e2e", "gcr.io/google_containers/redis:e2e"},
		base:     "debian",
		packages: []string{"redis-server", "redis-tools"},
		dirs:     []string{"data"},
		config: v1.Config{
			Env:          []string{searchPath},
			Cmd:          []string{"redis-server", "--protected-mode", "no"},
			WorkingDir:   "/data",
			ExposedPorts: map[string]struct{}{"6379/tcp": {}},
			Volumes:      map[string]struct{}{"/data": {}},
		},
	},
	{
		name:     "postgres",
		tags:     []string{"postgres:15"},
		base:     "debian",
		packages: []string{"postgresql", "postgresql-[0-9]*", "postgresql-client-[0-9]*"},
		links:    map[string]string{"usr/local/pgsql": "/usr/lib/postgresql/*"},
		dirs:     []string{"usr/share/zoneinfo"},
		files:    map[string]string{"entrypoint": postgresEntrypoint},
		config: v1.Config{
			Env:        []string{searchPath + ":/usr/local/pgsql/bin", "PGDATA=/var/lib/postgresql/data", "PGHOST=/tmp"},
			Entrypoint: []string{"/entrypoint"}, Cmd: []string{"postgres"}, StopSignal: "SIGINT",
		},
	},
	{
		name:     "csi-driver",
		tags:     []string{"csi-driver:1"},
		base:     "busybox",
		programs: map[string]string{"bin/csi-driver": "test/lab/images/csi-driver"},
		config:   v1.Config{Env: []string{searchPath}, Entrypoint: []string{"csi-driver"}},
	},
	{
		name:     "served-disk",
		tags:     []string{"served-disk:1"},
		base:     "busybox",
		programs: map[string]string{"bin/served-disk": "test/lab/images/served-disk"},
		config:   v1.Config{Env: []string{searchPath}, Entrypoint: []string{"served-disk"}},
	},
	redisFollower("gb-redisslave", "redis-master", "gcr.io/google_samples/gb-redisslave:v1"),
	redisFollower("gb-redis-follower", "redis-leader", "us-docker.pkg.dev/google-samples/containers/gke/gb-redis-follower:v2"),
	{
		name: "dnsutils",
		tags: []string{"dnsutils:latest", "dnsutils:1"},
		base: "debian",
		// getent uses glibc's resolver; dig and nslookup use their own.
		packages: []string{"bind9-dnsutils", "bind9-libs", "libc-bin"},
		config:   v1.Config{Env: []string{searchPath}, Cmd: []string{"bash"}},
	},
	{
		name:     "troupe-test",
		tags:     []string{"troupe-test:latest", "troupe-test:1"},
		base:     "busybox",
		programs: map[string]string{"bin/troupe-test": "test/lab/images/troupe-test"},
		config:   v1.Config{Env: []string{searchPath}, Entrypoint: []string{"troupe-test"}, ExposedPorts: map[string]struct{}{"8080/tcp": {}}},
	},
	{
		name:     "sample-device-plugin",
		tags:     []string{"sample-device-plugin:1"},
		base:     "busybox",
		programs: map[string]string{"bin/plugin": "k8s.io/kubernetes/test/images/sample-device-plugin"},
		config:   v1.Config{Env: []string{searchPath}, Entrypoint: []string{"plugin"}},
	},
	{name: "pause", tags: []string{"pause:1"}, base: "busybox", config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"sleep", "86400"}}}, // for Kubernetes in test/lab/kubenode and test/bench
	standIn("stress", 0, "", "vish/stress:latest"),
	{
		name:   "liveness",
		tags:   []string{"k8s.gcr.io/liveness:latest"},
		base:   "troupe-test",
		links:  map[string]string{"server": "/bin/troupe-test"},
		config: v1.Config{Env: []string{searchPath}, ExposedPorts: map[string]struct{}{"8080/tcp": {}}},
	},
	standIn("goproxy", 8080, "goproxy", "registry.k8s.io/goproxy:0.1"),
	{
		name:     "etcd",
		tags:     []string{"etcd:3", "registry.k8s.io/etcd:3.5.1-0"}, // Debian's is 3.4
		base:     "debian",
		packages: []string{"etcd-server"},
		dirs:     []string{"var/lib/etcd"},
		links:    map[string]string{"usr/local/bin/etcd": "/usr/bin/etcd"},
		config:   v1.Config{Env: []string{searchPath}, Cmd: []string{"etcd"}, ExposedPorts: map[string]struct{}{"2379/tcp": {}}},
	},
	standIn("hello-app", 8080, "Hello, world!", "gcr.io/google-samples/hello-app:2.0"),
	standIn("node-hello", 8080, "Hello Kubernetes!", "gcr.io/google-samples/node-hello:1.0"),
	standIn("hpa-example", 80, "OK!", "registry.k8s.io/hpa-example:latest"),
	standIn("update-demo-kitten", 80, "kitten", "gcr.io/google_containers/update-demo:kitten"),
	standIn("update-demo-nautilus", 80, "nautilus", "gcr.io/google_containers/update-demo:nautilus"),
	{
		name:     "guestbook",
		tags:     []string{"guestbook:latest", "guestbook:1"},
		base:     "busybox",
		programs: map[string]string{"bin/frontend": "examples/guestbook/frontend"},
		config:   v1.Config{Env: []string{searchPath}, Entrypoint: []string{"frontend"}, ExposedPorts: map[string]struct{}{"80/tcp": {}}},
	},
	guestbook("gb-frontend", "redis-leader", "redis-follower", "docker.io/corelab/gb-frontend:v5", "us-docker.pkg.dev/google-samples/containers/gke/gb-frontend:v5"),
	guestbook("gb-frontend-slave", "redis-master", "redis-slave", "gcr.io/google_samples/gb-frontend:v4"),
	guestbook("gb-frontend-replica", "redis-master", "redis-replica", "gcr.io/google-samples/gb-frontend:v5"),
	{
		name:   "cassandra",
		tags:   []string{"gcr.io/google-samples/cassandra:v9"},
		base:   "troupe-test",
		files:  map[string]string{"run.sh": "#!/bin/sh\nexec troupe-test serve --port 9042 --text cassandra\n"},
		config: v1.Config{Env: []string{searchPath}},
	},
}

// standIn returns troupe-test under other tags: an HTTP server or, if port is 0, a substitute for vish/stress.
func standIn(name string, port int, text string, tags ...string) image {
	i := image{name: name, tags: tags, base: "troupe-test", config: v1.Config{Env: []string{searchPath}}}
	if port == 0 {
		i.links = map[string]string{"stress": "/bin/troupe-test"}
		i.config.Entrypoint = []string{"/stress"}
		return i
	}
	i.config.Cmd = []string{"troupe-test", "serve", "--port", decimal(port), "--text", text}
	i.config.ExposedPorts = map[string]struct{}{decimal(port) + "/tcp": {}}
	return i
}

// redisFollower returns a Redis replica of the Service leader. The published guestbook images hard-code that name.
func redisFollower(name, leader, tag string) image {
	env := strings.ToUpper(strings.ReplaceAll(leader, "-", "_")) + "_SERVICE_HOST"
	return image{
		name: name, tags: []string{tag}, base: "redis",
		files: map[string]string{"run.sh": "#!/bin/sh\n" +
			"host=" + leader + "\n" +
			"[ \"$GET_HOSTS_FROM\" != env ] || host=$" + env + "\n" +
			"exec redis-server --protected-mode no --replicaof \"$host\" 6379\n"},
		config: v1.Config{Env: []string{searchPath}, Cmd: []string{"/run.sh"}, WorkingDir: "/data", ExposedPorts: map[string]struct{}{"6379/tcp": {}}},
	}
}

// guestbook returns our frontend as a substitute for a published one, which hard-codes the names of the Redis
// Services.
func guestbook(name, leader, followers string, tags ...string) image {
	return image{
		name: name, tags: tags, base: "guestbook",
		config: v1.Config{
			Env: []string{searchPath}, Cmd: []string{"frontend", "--leader", leader + ":6379", "--followers", followers + ":6379"},
			ExposedPorts: map[string]struct{}{"80/tcp": {}},
		},
	}
}

// accounts are the users and groups that Debian has.
var accounts = map[string]string{
	"etc/passwd": `root:x:0:0:root:/root:/bin/sh
daemon:x:1:1:daemon:/usr/sbin:/usr/sbin/nologin
www-data:x:33:33:www-data:/var/www:/usr/sbin/nologin
nginx:x:101:101:nginx:/nonexistent:/usr/sbin/nologin
redis:x:999:999:redis:/data:/usr/sbin/nologin
nobody:x:65534:65534:nobody:/nonexistent:/usr/sbin/nologin
`,
	"etc/group": `root:x:0:
daemon:x:1:
tty:x:5:
www-data:x:33:
nginx:x:101:
redis:x:999:
nogroup:x:65534:
`,
	"etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\nservices: files\nprotocols: files\n",
}

// postgresEntrypoint does what manifests expect of PostgreSQL's published image.
const postgresEntrypoint = `#!/bin/bash -e
run() { exec chroot --userspec=999:999 / "$@"; }
mkdir -p "$PGDATA"
chown 999 "$PGDATA"
chmod 700 "$PGDATA"
if [ ! -s "$PGDATA/PG_VERSION" ]; then
	echo "${POSTGRES_PASSWORD:?}" >/tmp/password
	(run initdb --username postgres --pwfile /tmp/password --auth-local trust --auth-host scram-sha-256)
	echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
	for script in /docker-entrypoint-initdb.d/*.sql; do
		[ ! -e "$script" ] || (run postgres --single -c exit_on_error=true postgres <"$script")
	done
fi
run "$@" -h '*' -k /tmp
`

// printenv replaces the applet that Debian's BusyBox lacks.
const printenv = `#!/bin/sh
[ $# -gt 0 ] || exec env
code=0
for name; do
	env | grep -q "^$name=" || { code=1; continue; }
	eval "echo \"\${$name}\""
done
exit $code
`

// with returns a copy of files with one more entry.
func with(files map[string]string, path, text string) map[string]string {
	files = maps.Clone(files)
	files[path] = text
	return files
}

const nginxConf = `user www-data;
worker_processes 1;
pid /run/nginx.pid;
error_log /var/log/nginx/error.log notice;
events { worker_connections 1024; }
http {
    include /etc/nginx/mime.types;
    default_type application/octet-stream;
    log_format main '$remote_addr - $remote_user [$time_local] "$request" $status $body_bytes_sent "$http_referer" "$http_user_agent"';
    access_log /var/log/nginx/access.log main;
    sendfile on;
    keepalive_timeout 65;
    include /etc/nginx/conf.d/*.conf;
}
`

const nginxDefault = `server {
    listen 80;
    server_name localhost;
    location / {
        root /usr/share/nginx/html;
        index index.html index.htm;
    }
}
`
