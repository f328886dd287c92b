# Helpers for the cases' run.sh. They need NAMESPACE and INGRESS, and troupe, curl, openssl and python3 on PATH.
set -eEu
HOST=www.${NAMESPACE:?}.test
SCHEME=http
TIMEOUT=${TIMEOUT:-420}
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT
trap 'echo "failed at ${BASH_SOURCE[0]}:$LINENO: $BASH_COMMAND" >&2' ERR

t() { troupe -n "$NAMESPACE" "$@"; }

# apply [FILE] applies a manifest, with ${NAMESPACE} replaced.
apply() { sed "s/\${NAMESPACE}/$NAMESPACE/g" "${1:-app.yaml}" | t apply -f -; }

# wait_for COMMAND... retries until the command succeeds. "set -e" does not apply within it.
wait_for() {
  local deadline=$((SECONDS + TIMEOUT))
  until "$@" >"$WORK/wait.log" 2>&1; do
    if ((SECONDS > deadline)); then
      echo "timed out: $*"
      tail "$WORK/wait.log"
      return 1
    fi
    sleep 3
  done
}

# repeat N COMMAND... runs the command at a user's pace. Every run must succeed.
repeat() {
  local round
  for ((round = 1; round <= $1; round++)); do
    "${@:2}"
    sleep 3
  done
}

ready() {
  local workload
  for workload; do t rollout status "$workload" --timeout="${TIMEOUT}s"; done
}

job_is() { t wait "job/$1" --for="condition=$2" --timeout="${TIMEOUT}s"; }

# prints PATTERN COMMAND... checks the command's output, whatever its exit code.
prints() {
  "${@:2}" >"$WORK/output" 2>&1 || true
  grep -aE -m1 -- "$1" "$WORK/output" || { tail "$WORK/output"; return 1; }
}

# logged APP PATTERN waits for a line in the logs of the pods with the label app=APP.
logged() { wait_for prints "$2" t logs -l "app=$1" --all-containers --tail=2000; }

restarted() { prints '[1-9]' t get pods -l "app=$1" -o 'jsonpath={..restartCount}'; }

# client CURL_ARG... runs curl with every host mapped to the ingress.
client() {
  local trust=()
  [ ! -f "$WORK/ca.crt" ] || trust=(--cacert "$WORK/ca.crt")
  curl -sS --noproxy '*' --connect-to "::$INGRESS:" --max-time 120 "${trust[@]}" \
    -A 'Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0' "$@"
}

# request STATUS_PATTERN PATH_OR_URL [CURL_ARG...] checks the status, and keeps the response and cookies.
request() {
  local url=$2 status
  [[ $url != /* ]] || url=$SCHEME://$HOST$url
  : >"$WORK/body"
  status=$(client -b "$WORK/cookies" -c "$WORK/cookies" -D "$WORK/headers" -o "$WORK/body" -w '%{http_code}' "${@:3}" "$url") || true
  echo "$status ${url:0:120}"
  [[ $status =~ ^($1)$ ]] || { head -c 400 "$WORK/body"; return 1; }
}

body_has() { grep -aqE -- "$1" "$WORK/body" || { echo "the response lacks $1"; return 1; }; }
header() { sed -n "s/^$1: *//Ip" "$WORK/headers" | tr -d '\r' | tail -1; }

# page STATUS PATH [BODY_PATTERN] navigates like a browser.
page() { request "$1" "$2" -L -H 'Accept: text/html,*/*;q=0.8' -H 'Sec-Fetch-Dest: document' && { [ $# = 2 ] || body_has "$3"; }; }

# stylesheet STATUS loads the first stylesheet of the last page.
stylesheet() {
  local url
  url=$(grep -aoE '<link[^>]*stylesheet[^>]*>' "$WORK/body" | sed -nE "1s/.*href=[\"']([^\"']*).*/\1/p" | sed 's/&amp;/\&/g')
  request "$1" "$url" -L -e "$SCHEME://$HOST/" -H 'Accept: text/css,*/*;q=0.1' -H 'Sec-Fetch-Dest: style'
}

# certificate [OPENSSL_ARG...] stores a certificate for HOST in the Secret tls, from a private CA that the clients trust.
certificate() {
  local create=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
  [ -f "$WORK/ca.crt" ] || "${create[@]}" -days 3650 -subj '/CN=Office CA' -keyout "$WORK/ca.key" -out "$WORK/ca.crt"
  "${create[@]}" -days 365 -subj "/CN=$HOST" -CA "$WORK/ca.crt" -CAkey "$WORK/ca.key" -addext basicConstraints=CA:FALSE \
    -keyout "$WORK/tls.key" -out "$WORK/tls.crt" "$@"
  cat "$WORK/ca.crt" >>"$WORK/tls.crt"
  t create secret tls tls --cert "$WORK/tls.crt" --key "$WORK/tls.key" --dry-run=client -o yaml | t apply -f -
  SCHEME=https
}

# django_login STATUS submits the login form with the right password, in a new session.
django_login() {
  local token
  rm -f "$WORK/cookies"
  page 200 /admin/login/
  token=$(sed -nE 's/.*csrfmiddlewaretoken" value="([^"]*).*/\1/p' "$WORK/body")
  request "$1" /admin/login/ -e "$SCHEME://$HOST/admin/login/" \
    -d "csrfmiddlewaretoken=$token&username=admin&password=maple-river-42&next=/admin/"
}

wordpress_install() {
  wait_for page 200 /wp-admin/install.php weblog_title
  request 200 '/wp-admin/install.php?step=2' -d 'weblog_title=Garden&user_name=admin&admin_email=admin@blog.test&blog_public=0' \
    -d 'admin_password=maple-river-42&admin_password2=maple-river-42'
  page 200 / 'Hello world'
}

# push_blob STATUS SIZE [CURL_ARG...] uploads a random layer to an image registry, and sets BLOB to its path.
push_blob() {
  local digest options=(-A docker/27.0 "${@:3}")
  head -c "$2" /dev/urandom >"$WORK/blob"
  digest=sha256:$(sha256sum "$WORK/blob" | cut -d' ' -f1)
  BLOB=/v2/web/blobs/$digest
  request 404 "$BLOB" -I "${options[@]}" || return
  request "202|$1" /v2/web/blobs/uploads/ -X POST "${options[@]}" || return
  [ -n "$(header location)" ] || return 0
  request "$1" "$(header location)&digest=$digest" -T "$WORK/blob" -H 'Content-Type: application/octet-stream' "${options[@]}"
}
