# Tests of this suite that RabbitMQ is expected to fail, because this broker differs on purpose.
# A test named here must fail when the suite is pointed at RabbitMQ, else the entry is stale; a race may
# fail there.
differences:
  - test: connection::handshake::garbage_instead_of_a_header_is_answered_with_the_header_of_0_9_1
    reason: "RabbitMQ answers with the header of AMQP 1.0, which this broker does not speak; AMQP 0-9-1 section 4.2.2 asks for a supported version."
  - test: connection::handshake::the_header_of_amqp_1_0_is_answered_with_the_header_of_0_9_1
    reason: "RabbitMQ speaks AMQP 1.0 on the same port; this broker speaks 0-9-1 only and says so."
  - test: channel::a_channel_may_be_opened_right_after_its_close
    reason: "RabbitMQ answers 504 when both methods arrive together, because it notices the close later; AMQP 0-9-1 frees the number with the close."
  - test: channel::flow_off_pauses_deliveries_until_flow_on
    reason: "RabbitMQ answers 540; this broker obeys channel.flow from a client, as AMQP 0-9-1 section 1.5.2.3 asks."
  - test: exchange::headers::a_timestamp_equals_the_same_timestamp
    reason: "RabbitMQ holds the two sides in different units, so that equal timestamps never match."
  - test: connection::tune::a_frame_max_below_4096_closes_with_530
    reason: "RabbitMQ ends the socket silently after three seconds; this broker says why, as AMQP 0-9-1 section 1.4.2.6 allows."
  - test: connection::tune::a_frame_max_above_the_offer_closes_with_530
    reason: "RabbitMQ ends the socket silently after three seconds; this broker says why, as AMQP 0-9-1 section 1.4.2.6 allows."
  - test: connection::tune::a_frame_max_without_limit_closes_with_530
    reason: "RabbitMQ ends the socket silently after three seconds; this broker says why, as AMQP 0-9-1 section 1.4.2.6 allows."
  - test: connection::tune::a_channel_max_without_limit_closes_with_530
    reason: "RabbitMQ ends the socket silently after three seconds; this broker says why, as AMQP 0-9-1 section 1.4.2.6 allows."
  - test: connection::tune::a_channel_max_above_the_offer_closes_with_530
    reason: "RabbitMQ ends the socket silently after three seconds; this broker says why, as AMQP 0-9-1 section 1.4.2.6 allows."
  - test: connection::tune::a_connection_with_the_minimum_frame_size_works
    reason: "RabbitMQ requires at least 8192; AMQP 0-9-1 section 4.2.3 says 4096."
  - test: connection::content::a_channel_may_be_closed_in_the_middle_of_a_publish
    reason: "RabbitMQ closes the whole connection (505), a known bug; AMQP 0-9-1 section 1.5.2.5 lets a peer close a channel at any time."
  - test: queue::limits::a_full_quorum_queue_refuses_what_does_not_fit_and_nothing_else
    reason: "RabbitMQ's quorum queues accept messages beyond the limit until their publishers are notified, and then none until the length falls to 80 % of it; here the limit is exact."
  - test: queue::expiry::redeclaring_a_quorum_queue_resets_its_expiry
    reason: "RabbitMQ's quorum queues expire although they are declared again, against its documentation, and lose their messages."
  - test: queue::dead_letter::held_dead_letters_are_forwarded_as_soon_as_they_have_a_route
    reason: "RabbitMQ retries them only every three minutes."
  - race: queue::delete::a_conditional_deletion_loses_no_confirmed_message
    reason: "RabbitMQ may delete the queue while a message is on its way to it, which it confirms."
  - test: tx::a_mandatory_message_whose_queue_is_gone_at_the_commit_is_returned
    reason: "RabbitMQ closes the connection (506, a queue that is not found); this broker returns the message, as for any other that finds no queue."
  - test: tx::a_commit_that_a_full_quorum_queue_refuses_closes_the_channel_with_406
    reason: "RabbitMQ answers commit-ok although the queue refused the messages; this broker reports the failure, as for a classic queue."
  - race: channel::nothing_is_delivered_after_the_brokers_close
    reason: "RabbitMQ may deliver what was under way to the channel's writer when it closes it; AMQP 0-9-1 section 1.5.2.5 allows nothing more on the channel."
  - test: queue::arguments::the_master_locator_is_the_older_name_of_the_leader_locator
    reason: "RabbitMQ 4.3 closes the connection (541) unless its deprecated feature queue_master_locator is permitted; Spring's anonymous queues always send the argument."
  - test: basic::prefetch::a_global_limit_raises_and_lowers_that_of_existing_consumers
    reason: "RabbitMQ 4.3 ignores the global flag, so a running consumer cannot change its prefetch; Celery needs that for tasks with an ETA."
  - test: tx::a_commit_that_a_queue_refuses_requeues_what_it_acknowledged
    reason: "RabbitMQ applies the acks of a commit whose publish was refused, which loses a worker's message."
