# Rewrites a program of the guide so that it compiles only if its futures are `Send`, as `tokio::spawn` and axum require.
# It wraps the body of each top-level async function, and of each async closure that is passed to `block_on` or `Sim::run`.
# A body ends at the next closing brace with the indentation of its first line.

!closing && (/^(pub )?async fn / || /(block_on|Sim::run)\(.*async.* \{( *\/\/.*)?$/) {
    match($0, /^ */)
    closing = substr($0, 1, RLENGTH) "}"
    in_signature = 1
}

in_signature && /\{( *\/\/.*)?$/ {
    in_signature = 0
    print $0 "\nspawnable(async move {"
    next
}

# A function on a single line is only a placeholder.
in_signature && /\}( *\/\/.*)?$/ {
    in_signature = 0
    closing = ""
}

closing && index($0, closing) == 1 {
    closing = ""
    print "}).await"
}

{ print }

END { print "fn spawnable<F: std::future::Future + Send>(future: F) -> F { future }" }
