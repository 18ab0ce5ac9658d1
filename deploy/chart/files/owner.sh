# shellcheck shell=bash
# The first of the first-start scripts: creates the application's role, and makes it the owner of POSTGRES_DB.
# `pgquorum database create` cannot do that, since it needs a running cluster and leaves an existing database as it is.
# The subshell keeps the variables from later scripts. createuser sends the server only a hash of the password.
(
  owner=$(</etc/chart/owner)
  password=$(</etc/chart-owner/password)
  if [[ -z $password || $password == *[$'\r\n']* ]]; then
    echo "error: the key password of the owner's Secret must have one line that is not empty" >&2
    exit 1
  fi
  echo "creating the role $owner; its Secret answers the next two prompts"
  printf '%s\n' "$password" "$password" |
    PGOPTIONS="-c password_encryption=scram-sha-256" createuser --no-password --pwprompt -- "$owner"
  docker_process_sql --set owner="$owner" <<<'ALTER DATABASE :"DBNAME" OWNER TO :"owner"'
)
