"""The secret files, by the variable that names each. Unless a file is generated, its name is its key in the secret."""

from .settings import Settings

CONTAINER_DIRECTORY = "/secrets"
ADMIN_TOKEN = "admin-token"
PEER_SECRET = "peer-secret"


def of_server(settings: Settings) -> dict[str, str]:
    files: dict[str, str] = {}
    if settings.tls != "off":
        files |= {
            "TRANDB_TLS_CERT": "server.pem",
            "TRANDB_TLS_KEY": "server.key",
            "TRANDB_PEER_TLS_CERT": "peer.pem",
            "TRANDB_PEER_TLS_KEY": "peer.key",
            "TRANDB_PEER_TLS_CA": "peer-ca.pem",
        }
    if settings.tls == "mutual":
        files["TRANDB_TLS_CLIENT_CA"] = "ca.pem"
    if settings.tokens:
        files["TRANDB_TOKENS"] = "tokens"
    if settings.generates_token and not settings.insecure:
        files["TRANDB_ADMIN_TOKEN_FILE"] = ADMIN_TOKEN
    if settings.generates_peer_secret:
        files["TRANDB_PEER_SECRET_FILE"] = PEER_SECRET
    return files


def of_command(settings: Settings) -> dict[str, str]:
    files: dict[str, str] = {}
    if settings.tls != "off":
        files["TRANDB_CA_CERT"] = "ca.pem"
    if settings.tls == "mutual":
        files |= {"TRANDB_CLIENT_CERT": "client.pem", "TRANDB_CLIENT_KEY": "client.key"}
    if settings.tokens or settings.generates_token:
        files["TRANDB_TOKEN_FILE"] = ADMIN_TOKEN
    return files


def variables(files: dict[str, str]) -> dict[str, str]:
    return {variable: f"{CONTAINER_DIRECTORY}/{name}" for variable, name in files.items()}
