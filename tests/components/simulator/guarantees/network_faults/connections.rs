//! Mistakes in the use of a connection.

use std::io::ErrorKind;
use std::sync::Arc;

use futures_util::future::{Either, join, select};
use futures_util::io::BufWriter;
use futures_util::{AsyncReadExt, AsyncWriteExt};
use mtaio_runtime::{Runtime, RuntimeExt};

use super::{FAST, World, check, echo, exchange, hear, say};
use crate::guarantees::common::ms;

planted! {
    a_closed_half_ends_the_answer: FAST.jitter(ms(10)),
    an_answer_after_its_timeout_is_taken_for_the_next: FAST.jitter(ms(10)),
    a_connect_without_timeout: FAST.hanging_connects(0.01),
    an_answer_without_timeout: FAST.half_open(0.02),
    one_read_is_one_message: FAST.partial_io(0.02),
    a_partial_write_is_taken_for_a_whole_one: FAST.partial_io(0.02),
    a_server_spins_at_the_end_of_the_stream: FAST,
    a_buffer_is_not_flushed: FAST,
    both_sides_write_before_they_read: FAST,
    one_broken_client_stops_the_server: FAST.resets(0.1),
    one_idle_client_blocks_the_others: FAST.jitter(ms(5)),
    a_reset_is_taken_for_the_end_of_the_body: FAST.resets(0.1),
    answers_are_matched_by_their_order: FAST,
    a_shutdown_waits_for_idle_clients: FAST,
}

async fn a_closed_half_ends_the_answer(w: World) {
    w.serve(|w, mut connection| async move {
        let number = hear(&mut connection).await?;
        let work = w.rt.sleep(ms(5));
        if w.broken {
            let mut more = [0];
            if let Either::Left(_) = select(connection.read(&mut more), work).await {
                return Ok(());
            }
        } else {
            work.await;
        }
        say(&mut connection, number).await
    });
    let mut connection = w.connect().await.unwrap();
    say(&mut connection, 7).await.unwrap();
    connection.close().await.unwrap();
    assert_eq!(hear(&mut connection).await.unwrap(), 7);
}

async fn an_answer_after_its_timeout_is_taken_for_the_next(w: World) {
    w.serve(echo);
    let mut connection = w.connect().await.unwrap();
    for number in 0..5 {
        match w.within(15, exchange(&mut connection, number)).await {
            Ok(answer) => assert_eq!(answer, number),
            Err(_) if w.broken => {}
            Err(_) => connection = w.connect().await.unwrap(),
        }
    }
}

async fn a_connect_without_timeout(w: World) {
    w.serve(echo);
    for _ in 0..3 {
        let connecting = w.connect();
        drop(if w.broken { connecting.await } else { w.within(100, connecting).await });
    }
}

async fn an_answer_without_timeout(w: World) {
    w.serve(echo);
    for number in 0..5 {
        let mut connection = w.connect().await.unwrap();
        let asking = exchange(&mut connection, number);
        drop(if w.broken { asking.await } else { w.within(100, asking).await });
    }
}

async fn one_read_is_one_message(w: World) {
    w.serve(echo);
    let mut connection = w.connect().await.unwrap();
    for number in 1 << 60..(1 << 60) + 5 {
        say(&mut connection, number).await.unwrap();
        let mut bytes = [0; 8];
        if w.broken {
            let _count = connection.read(&mut bytes).await.unwrap();
        } else {
            connection.read_exact(&mut bytes).await.unwrap();
        }
        assert_eq!(u64::from_be_bytes(bytes), number);
    }
}

async fn a_partial_write_is_taken_for_a_whole_one(w: World) {
    w.serve(echo);
    for number in 0_u64..5 {
        let mut connection = w.connect().await.unwrap();
        if w.broken {
            let _count = connection.write(&number.to_be_bytes()).await.unwrap();
        } else {
            say(&mut connection, number).await.unwrap();
        }
        connection.close().await.unwrap();
        assert_eq!(hear(&mut connection).await.unwrap(), number);
    }
}

async fn a_server_spins_at_the_end_of_the_stream(w: World) {
    w.serve(|w, mut connection| async move {
        loop {
            if connection.read(&mut [0; 8]).await? == 0 && !w.broken {
                return Ok(());
            }
        }
    });
    drop(w.connect().await.unwrap());
    w.rt.sleep(ms(10)).await;
}

async fn a_buffer_is_not_flushed(w: World) {
    w.serve(echo);
    let mut connection = w.connect().await.unwrap();
    let mut writer = BufWriter::new(&connection);
    writer.write_all(&7_u64.to_be_bytes()).await.unwrap();
    if !w.broken {
        writer.flush().await.unwrap();
    }
    drop(writer);
    assert_eq!(hear(&mut connection).await.unwrap(), 7);
}

async fn both_sides_write_before_they_read(w: World) {
    const LARGE: usize = 100_000;
    w.serve(|_, mut connection| async move {
        connection.write_all(&[1; LARGE]).await?;
        connection.read_exact(&mut [0; LARGE]).await
    });
    let connection = w.connect().await.unwrap();
    let (mut reader, mut writer, mut buf) = (&connection, &connection, [0; LARGE]);
    let (writing, reading) = (writer.write_all(&[2; LARGE]), reader.read_exact(&mut buf));
    if w.broken {
        writing.await.unwrap();
        reading.await.unwrap();
    } else {
        let (written, read) = join(writing, reading).await;
        written.and(read).unwrap();
    }
}

async fn one_broken_client_stops_the_server(w: World) {
    let (server, broken) = (w.net.host("server"), w.broken);
    let listener = server.listen(1).unwrap();
    let serving = async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            let number = hear(&mut connection).await;
            if number.is_err() && broken {
                return;
            }
            let _ = say(&mut connection, number.unwrap_or(0)).await;
        }
    };
    server.spawn(serving).detach();
    for number in 0..5 {
        let mut answered = false;
        for _attempt in 0..6 {
            answered |= w.ask(number).await.is_ok();
        }
        assert!(answered);
    }
}

async fn one_idle_client_blocks_the_others(w: World) {
    if w.broken {
        let (server, world) = (w.net.host("server"), w.clone());
        let listener = server.listen(1).unwrap();
        let serving = async move {
            while let Ok((connection, _)) = listener.accept().await {
                let _ = echo(world.clone(), connection).await;
            }
        };
        server.spawn(serving).detach();
    } else {
        w.serve(echo);
    }
    let (idle, asked) = join(w.net.host("idle").connect("server:1"), w.ask(7)).await;
    assert_eq!(asked.unwrap(), 7);
    drop(idle);
}

async fn a_reset_is_taken_for_the_end_of_the_body(w: World) {
    w.serve(|_, mut connection| async move {
        for number in 0..10 {
            say(&mut connection, number).await?;
        }
        Ok(())
    });
    let mut connection = w.connect().await.unwrap();
    let mut body = Vec::new();
    let end = loop {
        match hear(&mut connection).await {
            Ok(number) => body.push(number),
            Err(end) => break end.kind(),
        }
    };
    if w.broken || end == ErrorKind::UnexpectedEof {
        assert_eq!(body.len(), 10);
    }
}

async fn answers_are_matched_by_their_order(w: World) {
    w.serve(|w, mut connection| async move {
        let numbers = [hear(&mut connection).await?, hear(&mut connection).await?];
        let connection = Arc::new(connection);
        for number in numbers {
            let (rt, connection) = (w.rt.clone(), Arc::clone(&connection));
            let answering = async move {
                rt.sleep(ms(rt.entropy() % 10)).await;
                drop((&*connection).write_all(&number.to_be_bytes()).await);
            };
            w.net.host("server").spawn(answering).detach();
        }
        Ok(())
    });
    let mut connection = w.connect().await.unwrap();
    say(&mut connection, 1).await.unwrap();
    say(&mut connection, 2).await.unwrap();
    let answers = [hear(&mut connection).await.unwrap(), hear(&mut connection).await.unwrap()];
    assert!(answers == [1, 2] || !w.broken && answers == [2, 1]);
}

async fn a_shutdown_waits_for_idle_clients(w: World) {
    let listener = w.net.host("server").listen(1).unwrap();
    let client = w.connect().await.unwrap();
    let (connection, _) = listener.accept().await.unwrap();
    let handler = w.rt.spawn(echo(w.clone(), connection));
    if w.broken {
        drop(handler.await);
    } else {
        let _ = w.within(1_000, async { handler.await.unwrap() }).await;
    }
    drop(client);
}
